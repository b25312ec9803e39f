package daemon_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/setting"
)

func TestAMeshPastItsQuotaStartsAndTakesPeersButNoObjects(t *testing.T) {
	first, second := apiOnly(t, "first"), apiOnly(t, "second")
	first.run(found)
	if s := first.status().Store; s.UsedBytes == 0 || s.QuotaBytes < 128<<20 || s.IsFull() {
		t.Fatalf("a new mesh uses %d of %d bytes", s.UsedBytes, s.QuotaBytes)
	}
	create := func(p *apiPeer, name string) error {
		large := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: map[string]string{"a": strings.Repeat("a", 1e6)}}
		_, err := p.client.CoreV1().ConfigMaps("default").Create(t.Context(), large, metav1.CreateOptions{})
		return err
	}
	setQuota := func(value string) {
		t.Helper()
		request := first.client.Discovery().RESTClient().Put().AbsPath(setting.Path).Param("name", setting.StoreQuota).Param("value", value)
		if raw, err := request.DoRaw(t.Context()); err != nil {
			t.Fatalf("%v: %s", err, raw)
		}
	}
	for _, name := range []string{"a", "b"} {
		if err := create(first, name); err != nil {
			t.Fatal(err)
		}
	}
	setQuota("1Mi")
	first.stop()
	first.serve()
	second.join(first)
	for _, p := range []*apiPeer{first, second} {
		if err := create(p, "c"); !strings.Contains(fmt.Sprint(err), "store-quota") {
			t.Errorf("a creation at %s: got %v", p.config.Name, err)
		}
		if m := p.status(); m.Healthy || !m.Store.IsFull() {
			t.Errorf("%s: healthy %t with %d of %d bytes", p.config.Name, m.Healthy, m.Store.UsedBytes, m.Store.QuotaBytes)
		}
	}
	setQuota("auto")
	if err := create(first, "c"); err != nil {
		t.Errorf("with a larger quota: %v", err)
	}
}
