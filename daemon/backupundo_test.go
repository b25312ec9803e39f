package daemon_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/restmapper"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/api/sealkey"
	"skein.dev/skein/backup/fields"
	"skein.dev/skein/backup/undo"
	"skein.dev/skein/daemon"
	"skein.dev/skein/identity"
)

// adminConfig is that of the kubeconfig as it is on disk now.
func (p *apiPeer) adminConfig() *rest.Config {
	p.Helper()
	cfg, err := clientcmd.BuildConfigFromFlags("", p.config.Kubeconfig)
	if err != nil {
		p.Fatal(err)
	}
	cfg.QPS = -1
	return cfg
}

func (p *apiPeer) fetchBackup() []byte {
	p.Helper()
	var backup bytes.Buffer
	if err := daemon.FetchBackup(p.Context(), p.adminConfig(), &backup); err != nil {
		p.Fatal(err)
	}
	return backup.Bytes()
}

// randomWorld fills namespaces of a peer, and replaces its keys, as a seed says.
type randomWorld struct {
	*apiPeer
	undo.Undoer

	random   *rand.Rand
	rotating bool
}

func (w *randomWorld) check(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *randomWorld) pick(all ...string) string { return all[w.random.IntN(len(all))] }

func (w *randomWorld) resourceOf(o *unstructured.Unstructured) dynamic.ResourceInterface {
	w.Helper()
	m, err := w.Mapper.RESTMapping(o.GroupVersionKind().GroupKind())
	w.check(err)
	return w.Client.Resource(m.Resource).Namespace(o.GetNamespace())
}

func (w *randomWorld) create(manifest string, args ...any) *unstructured.Unstructured {
	w.Helper()
	o := &unstructured.Unstructured{}
	w.check(yaml.Unmarshal(fmt.Appendf(nil, manifest, args...), o))
	o, err := w.resourceOf(o).Create(w.Context(), o, metav1.CreateOptions{})
	w.check(err)
	return o
}

// rotateKeys takes the next step of `ca rotate`, makes a new sealing key, or does neither.
func (w *randomWorld) rotateKeys(how string) {
	w.Helper()
	switch {
	case how == "sealing":
		w.check(w.client.Discovery().RESTClient().Post().AbsPath(sealkey.Path).Do(w.Context()).Error())
	case how == "ca" && w.rotating:
		_, err := w.rotate("PUT", false)
		w.check(err)
		w.followRotation(identity.StepDone)
		w.rotating = false
	case how == "ca":
		_, err := w.rotate("POST", false)
		w.check(err)
		w.followRotation(identity.StepSign)
		w.rotating = true
	}
	w.login()
	w.Client = dynamic.NewForConfigOrDie(w.adminConfig())
}

// fillNamespace returns what it has made there.
func (w *randomWorld) fillNamespace(ns string) (made []*unstructured.Unstructured) {
	w.Helper()
	w.create(`{apiVersion: v1, kind: Namespace, metadata: {name: %s}}`, ns)
	const size = `accessModes: [ReadWriteOnce], storageClassName: "", resources: {requests: {storage: 1Mi}}`
	for _, i := range w.random.Perm(2 + w.random.IntN(3)) {
		name := fmt.Sprint("db", i)
		w.create(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: %s-%s}, spec: {hostPath: {path: /none}, capacity: {storage: 1Mi},
   accessModes: [ReadWriteOnce], persistentVolumeReclaimPolicy: %s}}`, ns, name, w.pick("Retain", "Delete"))
		parts := []*unstructured.Unstructured{
			w.create(`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {namespace: %s, name: data-%s-0}, spec: {volumeName: %[1]s-%[2]s, %[3]s}}`, ns, name, size),
			w.create(`{apiVersion: v1, kind: Secret, metadata: {namespace: %s, name: %s}, stringData: {password: p%d}}`, ns, name, w.random.Int64()),
			w.create(`{apiVersion: v1, kind: Service, metadata: {namespace: %s, name: %s}, spec: {selector: {app: %[2]s}, ports: [{port: 80}], %[3]s}}`, ns, name,
				w.pick("type: ClusterIP", "clusterIP: None", "type: NodePort", "type: LoadBalancer", "type: LoadBalancer, externalTrafficPolicy: Local")),
		}
		policy := w.pick("Retain", "Delete")
		set := w.create(`{apiVersion: apps/v1, kind: StatefulSet, metadata: {namespace: %s, name: %s}, spec: {selector: {matchLabels: {app: %[2]s}},
   template: {metadata: {labels: {app: %[2]s}}, spec: {containers: [{name: c, image: none}]}},
   persistentVolumeClaimRetentionPolicy: {whenDeleted: %[3]s}, volumeClaimTemplates: [{metadata: {name: data}, spec: {%[4]s}}]}}`, ns, name, policy, size)
		owner := fmt.Appendf(nil, `{"metadata":{"ownerReferences":[{"apiVersion":"apps/v1","kind":"StatefulSet","name":%q,"uid":%q,"controller":true,"blockOwnerDeletion":true}]}}`,
			name, set.GetUID())
		for part, owned := range []bool{policy == "Delete", w.random.IntN(2) == 0, w.random.IntN(2) == 0} {
			if owned {
				_, err := w.resourceOf(parts[part]).Patch(w.Context(), parts[part].GetName(), types.MergePatchType, owner, metav1.PatchOptions{})
				w.check(err)
			}
		}
		made = slices.Concat(made, parts, []*unstructured.Unstructured{
			set, w.create(`{apiVersion: v1, kind: ConfigMap, metadata: {namespace: %s, name: %s}, data: {a: v%d}}`, ns, name, w.random.Int64()),
		})
	}
	return made
}

// readSettled returns the objects once claims are bound and load balancers have addresses.
func (w *randomWorld) readSettled(all []*unstructured.Unstructured) (out []*unstructured.Unstructured) {
	w.Helper()
	for _, o := range all {
		w.eventually(o.GetKind()+" "+o.GetName()+" has settled", func() bool {
			var err error
			o, err = w.resourceOf(o).Get(w.Context(), o.GetName(), metav1.GetOptions{})
			w.check(err)
			phase, _, _ := unstructured.NestedString(o.Object, "status", "phase")
			kind, _, _ := unstructured.NestedString(o.Object, "spec", "type")
			return phase != "Pending" && (kind != "LoadBalancer" || readExternalAddresses(o) != "[]")
		})
		out = append(out, o)
	}
	return out
}

func readExternalAddresses(o *unstructured.Unstructured) string {
	addresses, _, _ := unstructured.NestedSlice(o.Object, "status", "loadBalancer", "ingress")
	return fmt.Sprint(addresses)
}

func (w *randomWorld) undoNamespace(ns string, backup []byte) {
	w.Helper()
	head, in, err := daemon.ReadBackup(bytes.NewReader(backup))
	w.check(err)
	state, err := head.ReadState(w.Context(), in)
	w.check(err)
	namespace, err := state.Find(w.Context(), schema.GroupResource{Resource: "namespaces"}, "", ns)
	w.check(err)
	old, err := state.FindAll(w.Context(), ns)
	w.check(err)
	steps, err := w.Plan(w.Context(), append(old, namespace), true)
	w.check(err)
	for _, s := range steps {
		w.check(w.Do(w.Context(), s, false))
	}
}

func TestRandomNamespacesComeBackAsTheyWereWhateverKeysWereReplaced(t *testing.T) {
	w := &randomWorld{apiPeer: apiOnly(t, "first"), random: rand.New(rand.NewPCG(1, 2))}
	w.run(found)
	groups, err := restmapper.GetAPIGroupResources(w.client.Discovery())
	w.check(err)
	w.Mapper = restmapper.NewDiscoveryRESTMapper(groups)
	w.rotateKeys("ca") // the first backup has Secrets that only the next keys open
	w.create(`{apiVersion: mesh.skein.dev/v1alpha1, kind: AddressPool, metadata: {name: pool}, spec: {addresses: [203.0.113.64/26]}}`)
	for round := range 5 {
		ns := fmt.Sprint("round", round)
		before := w.readSettled(w.fillNamespace(ns))
		backup := w.fetchBackup()
		w.check(w.client.CoreV1().Namespaces().Delete(t.Context(), ns, metav1.DeleteOptions{}))
		w.eventually("the namespace is gone", func() bool {
			_, err := w.client.CoreV1().Namespaces().Get(t.Context(), ns, metav1.GetOptions{})
			return apierrors.IsNotFound(err)
		})
		w.rotateKeys(w.pick("ca", "sealing", "none"))
		w.undoNamespace(ns, backup)
		for i, is := range w.readSettled(before) {
			if changes := fields.Compare(before[i], is, false); len(changes) > 0 {
				t.Errorf("%s %s in %s differs: %v", is.GetKind(), is.GetName(), ns, changes)
			}
			if got, want := readExternalAddresses(is), readExternalAddresses(before[i]); got != want {
				t.Errorf("Service %s in %s has %s, want %s", is.GetName(), ns, got, want)
			}
		}
		w.rotateKeys(w.pick("ca", "sealing", "none"))
	}
}
