package daemon_test

import (
	"encoding/json"
	"runtime"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/clientcmd"

	"skein.dev/skein/daemon"
)

// removeUntil has the peer take another one out until that is told, and ends there as a
// process does that is killed.
func (p *apiPeer) removeUntil(name, told string) {
	p.Helper()
	cfg, err := clientcmd.BuildConfigFromFlags("", p.config.Kubeconfig)
	if err != nil {
		p.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() {
		defer close(ended)
		ended <- daemon.Remove(p.Context(), cfg, name, true, func(line string) {
			p.Log(line)
			if strings.HasPrefix(line, told) {
				runtime.Goexit()
			}
		})
	}()
	if err, returned := <-ended; returned {
		p.Fatalf("the removal was not cut off at %q: %v", told, err)
	}
}

// passTime has the mesh wait no longer for the next step of a removal.
func (p *apiPeer) passTime(name string, change func(record map[string]any)) {
	p.Helper()
	const annotation = "mesh.skein.dev/removal"
	raw, err := p.client.Discovery().RESTClient().Get().AbsPath(peersPath + name).DoRaw(p.Context())
	var peer metav1.PartialObjectMetadata
	record := map[string]any{}
	if err == nil {
		err = json.Unmarshal(raw, &peer)
	}
	if err == nil {
		err = json.Unmarshal([]byte(peer.Annotations[annotation]), &record)
	}
	if err != nil {
		p.Fatalf("what the removal has done is not on record: %v", err)
	}
	if within, err := time.ParseDuration(record["within"].(string)); err != nil || within < time.Minute { //nolint:forcetypeassert // a failure
		p.Errorf("a removal that takes its time counts as cut off after %v, error %v", within, err)
	}
	record["within"] = "0s"
	change(record)
	text, err := json.Marshal(record)
	if err != nil {
		p.Fatal(err)
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]any{annotation: string(text)}}})
	if err == nil {
		_, err = p.client.Discovery().RESTClient().Patch(types.MergePatchType).AbsPath(peersPath + name).Body(patch).DoRaw(p.Context())
	}
	if err != nil {
		p.Fatal(err)
	}
}

func TestARemovalThatWasCutOffIsUndoneOrCompleted(t *testing.T) {
	first, second := apiOnly(t, "first"), apiOnly(t, "second")
	first.run(found)
	second.join(first)
	if _, err := first.client.CoreV1().Nodes().Create(t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "second"}}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	asBefore := func() bool {
		leaving, cordoned := first.mark("second")
		return !leaving && !cordoned
	}
	for _, told := range []string{"giving up the vote", "removing the records"} {
		first.removeUntil("second", told)
		if asBefore() {
			t.Errorf("the removal has changed nothing until %q", told)
		}
		first.passTime("second", func(map[string]any) {})
		first.eventually("the peer is what it was before, cut off at "+told, asBefore)
	}

	first.removeUntil("second", "removing the records")
	second.stop()
	unmark := first.client.Discovery().RESTClient().Patch(types.MergePatchType).AbsPath(peersPath + "second").Body([]byte(`{"spec":{"leaving":false}}`))
	if err := unmark.Do(t.Context()).Error(); err != nil { // as the undoing of a leave at the same time does
		t.Fatal(err)
	}
	first.passTime("second", func(record map[string]any) { record["final"] = true })
	first.eventually("the rest of its records goes", func() bool {
		_, noPeer := first.client.Discovery().RESTClient().Get().AbsPath(peersPath + "second").DoRaw(t.Context())
		_, noNode := first.client.CoreV1().Nodes().Get(t.Context(), "second", metav1.GetOptions{})
		return apierrors.IsNotFound(noPeer) && apierrors.IsNotFound(noNode)
	})
}
