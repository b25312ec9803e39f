package kubelet_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
)

// newNodeWithManifests returns a stopped node whose API gives pods a UID.
func newNodeWithManifests(t *testing.T) *node {
	t.Helper()
	n := newNode(t)
	n.stop()
	n.settings.StaticPodPath = t.TempDir()
	n.prependReactor("create", "pods", func(a clienttesting.Action) (bool, runtime.Object, error) {
		if p := a.(clienttesting.CreateAction).GetObject().(*corev1.Pod); p.UID == "" {
			p.UID = uuid.NewUUID()
		}
		return false, nil, nil
	})
	return n
}

// prependReactor adds a reactor to the API, which informers of a stopped kubelet may still use.
func (n *node) prependReactor(verb, resource string, react clienttesting.ReactionFunc) {
	client := n.client.(*fake.Clientset)
	client.Lock()
	defer client.Unlock()
	client.PrependReactor(verb, resource, react)
}

// writeManifest writes that of the static pod "s", with one container of this name.
func (n *node) writeManifest(container string) {
	n.Helper()
	text := "{apiVersion: v1, kind: Pod, metadata: {name: s}, spec: {containers: [{name: " + container + ", image: '" + newLocalImage + "', command: [sleep]}]}}"
	if err := os.WriteFile(filepath.Join(n.settings.StaticPodPath, "s.yaml"), []byte(text), 0o600); err != nil {
		n.Fatal(err)
	}
}

func (n *node) waitForRuntime(what string, ok func(states map[string]string) bool) {
	n.Helper()
	for end := time.Now().Add(30 * time.Second); !ok(n.runtime.Containers()); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			n.Fatalf("%s: the runtime has %v", what, n.runtime.Containers())
		}
	}
}

func TestAStaticPodFollowsItsManifestAndNotItsMirror(t *testing.T) {
	n := newNodeWithManifests(t)
	n.writeManifest("first")
	n.start()
	mirror := n.eventually("s-n1", "running", running)
	id := mirror.Status.ContainerStatuses[0].ContainerID

	n.remove("s-n1", 30)
	n.stop()
	n.start()
	again := n.eventually("s-n1", "mirrored anew", func(p *corev1.Pod) bool { return running(p) && p.UID != mirror.UID })
	if sandboxes, _ := n.runtime.Left(); sandboxes != 1 || again.Status.ContainerStatuses[0].ContainerID != id {
		t.Errorf("the deletion of the mirror or the restart has touched the pod: %d sandboxes, %+v", sandboxes, again.Status)
	}

	n.writeManifest("second")
	n.eventually("s-n1", "replaced", func(p *corev1.Pod) bool { return running(p) && p.Spec.Containers[0].Name == "second" })
	if err := os.Remove(filepath.Join(n.settings.StaticPodPath, "s.yaml")); err != nil {
		t.Fatal(err)
	}
	n.eventually("s-n1", "gone", func(p *corev1.Pod) bool { return p == nil })
	if sandboxes, containers := n.runtime.Left(); sandboxes+containers > 0 {
		t.Errorf("%d sandboxes, %d containers are left", sandboxes, containers)
	}
}

func TestStaticPodsNeedNoAPI(t *testing.T) {
	n := newNodeWithManifests(t)
	n.writeManifest("first")
	n.start()
	n.create(pod("a", nil))
	n.eventually("a", "running", running)
	n.eventually("s-n1", "running", running)
	n.stop()

	n.prependReactor("*", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
		return true, nil, errors.New("no API")
	})
	n.writeManifest("second")
	n.start()
	n.waitForRuntime("the new manifest runs", func(states map[string]string) bool {
		if states["first"] != "" && states["second"] != "" {
			t.Fatalf("both versions are there at once: %v", states)
		}
		return states["second"] != ""
	})
	if _, stopped := n.runtime.Grace("app"); stopped {
		t.Error("a pod of the API was taken for an orphan")
	}
}

func TestAMirrorWithoutAStaticPodIsDeletedAndNeverRuns(t *testing.T) {
	n := newNode(t)
	n.create(pod("a", func(p *corev1.Pod) { metav1.SetMetaDataAnnotation(&p.ObjectMeta, corev1.MirrorPodAnnotationKey, "x") }))
	n.eventually("a", "deleted", func(p *corev1.Pod) bool { return p == nil })
	if n.runtime.Pulls() > 0 {
		t.Error("it was started")
	}
}
