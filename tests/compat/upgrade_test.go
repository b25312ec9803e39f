package compat_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/clientcmd"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
)

func TestAnUpgradeFromAReleaseLosesNoWriteAndNoContainer(t *testing.T) {
	release := os.Getenv("SKEIN_RELEASE")
	if release == "" {
		t.Skip("`make test-upgrade` builds the release that this test starts from")
	}
	next, program := findProgram(t), filepath.Join(t.TempDir(), "skein")
	run(t, "cp", release, program) // the upgrade replaces it
	l := startLab(t, program, "--peers", "3", "--workers", "1")
	l.runSkein("create", "deployment", "hello", "--image", "skein.dev/examples/hello:v1", "--replicas", "8")
	l.runSkein("rollout", "status", "deployment/hello", "--timeout", "3m")
	listContainers := func() string { return l.awaitSkein("get", "pods", "-o", "jsonpath={..containerID}") }
	containers := listContainers()

	kubeconfig := strings.TrimSpace(l.run("kubeconfig"))
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	config.QPS, config.Timeout = -1, 10*time.Second
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	written := make(chan []string, 1)
	go func() { written <- writeSteadily(ctx, corev1client.NewForConfigOrDie(config).ConfigMaps("default")) }()
	t.Log(run(t, next, "upgrade", "--kubeconfig", kubeconfig, "--soak", "5s"))
	l.run("stop", "w1") // a worker is upgraded by hand; the lab's machines share the program
	l.run("start", "w1")
	stop()

	acknowledged, stored := <-written, l.awaitSkein("get", "configmaps", "-o", "name")
	t.Logf("%d writes were acknowledged", len(acknowledged))
	if len(acknowledged) == 0 {
		t.Error("nothing was written during the upgrade")
	}
	for _, name := range acknowledged {
		if !strings.Contains(stored, "configmap/"+name+"\n") {
			t.Errorf("%s is lost", name)
		}
	}
	if got := listContainers(); got != containers {
		t.Errorf("got the containers %s, want %s", got, containers)
	}
	var mesh status.Mesh
	if err := json.Unmarshal([]byte(l.awaitSkein("status", "-o", "json")), &mesh); err != nil || len(mesh.Peers) != 4 {
		t.Fatalf("got %d machines, %v", len(mesh.Peers), err)
	}
	for _, p := range mesh.Peers {
		if want := strings.Fields(run(t, next, "--version"))[1]; p.Version != want {
			t.Errorf("%s runs %s, want %s", p.Name, p.Version, want)
		}
	}
}

// writeSteadily creates ConfigMaps until ctx ends, and returns the names of those that were acknowledged.
func writeSteadily(ctx context.Context, maps corev1client.ConfigMapInterface) (names []string) {
	for i := 0; sleep.For(ctx, 50*time.Millisecond) == nil; i++ {
		m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("write-", i)}}
		if _, err := maps.Create(ctx, m, metav1.CreateOptions{}); err == nil {
			names = append(names, m.Name)
		}
	}
	return names
}
