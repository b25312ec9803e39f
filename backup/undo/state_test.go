package undo_test

import (
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/restmapper"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/apiserver/servertest"
)

const (
	volumeYAML = `{apiVersion: v1, kind: PersistentVolume, metadata: {name: %s}, spec: {hostPath: {path: /none}, capacity: {storage: 1Mi},
  accessModes: [ReadWriteOnce], persistentVolumeReclaimPolicy: %s, claimRef: {namespace: default, name: data, uid: %s}}}`
	claimYAML = `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {namespace: default, name: data, %s},
  spec: {volumeName: %q, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}`
	setYAML = `{apiVersion: apps/v1, kind: StatefulSet, metadata: {namespace: default, name: db, uid: set}, spec: {%s, selector: {matchLabels: {a: b}},
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: none}]}}}}`
	ownedBySet = `ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: db, uid: set, controller: true}]`
)

func (c *cluster) parse(manifest string, args ...any) *unstructured.Unstructured {
	c.Helper()
	o := &unstructured.Unstructured{}
	if err := yaml.Unmarshal(fmt.Appendf(nil, manifest, args...), o); err != nil {
		c.Fatal(err)
	}
	return o
}

func (c *cluster) resourceOf(o *unstructured.Unstructured) dynamic.ResourceInterface {
	c.Helper()
	m, err := c.Mapper.RESTMapping(o.GroupVersionKind().GroupKind())
	if err != nil {
		c.Fatal(err)
	}
	return c.Client.Resource(m.Resource).Namespace(o.GetNamespace())
}

func (c *cluster) create(manifest string, args ...any) *unstructured.Unstructured {
	c.Helper()
	o := c.parse(manifest, args...)
	o, err := c.resourceOf(o).Create(c.Context(), o, metav1.CreateOptions{})
	if err != nil {
		c.Fatal(err)
	}
	return o
}

func (c *cluster) patch(o *unstructured.Unstructured, patch string) *unstructured.Unstructured {
	c.Helper()
	o, err := c.resourceOf(o).Patch(c.Context(), o.GetName(), types.MergePatchType, []byte(patch), metav1.PatchOptions{})
	if err != nil {
		c.Fatal(err)
	}
	return o
}

func (c *cluster) remove(o *unstructured.Unstructured) {
	c.Helper()
	c.patch(o, `{"metadata":{"finalizers":null}}`)
	if err := c.resourceOf(o).Delete(c.Context(), o.GetName(), metav1.DeleteOptions{}); err != nil {
		c.Fatal(err)
	}
}

// read returns a field of the object as it is now.
func (c *cluster) read(o *unstructured.Unstructured, path string) string {
	c.Helper()
	o, err := c.resourceOf(o).Get(c.Context(), o.GetName(), metav1.GetOptions{})
	if err != nil {
		c.Fatal(err)
	}
	value, _, _ := unstructured.NestedFieldNoCopy(o.Object, strings.Split(path, ".")...)
	return fmt.Sprint(value)
}

func TestClaimsAndSecretsComeBackBeforeTheirOwnerAndAreThenItsOwn(t *testing.T) {
	c := newCluster(t)
	volume := c.create(volumeYAML, "kept", "Delete", "old")
	set, claim := c.parse(setYAML, "replicas: 1"), c.parse(claimYAML, "uid: old, "+ownedBySet, "kept")
	secret := c.parse(`{apiVersion: v1, kind: Secret, metadata: {namespace: default, name: password, uid: secret, %s}, data: {a: Yg==}}`, ownedBySet)
	pod := c.parse(`{apiVersion: v1, kind: Pod, metadata: {namespace: default, name: db-0, uid: pod, %s}}`, ownedBySet)
	scratch := c.parse(`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {namespace: default, name: db-0-tmp, uid: tmp,
  ownerReferences: [{apiVersion: v1, kind: Pod, name: db-0, uid: pod, controller: true}]}}`)

	whole := c.Client
	c.Client = noPatches{whole} // the claim cannot have its volume
	got := c.undo(true, set, claim)
	c.expect(got[1:], "create statefulset/db in default; fix that, then undo it again")
	c.Client = whole

	c.expect(c.undo(true, set, pod, scratch, claim, secret),
		"create secret/password in default",
		"create persistentvolumeclaim/data in default; it is bound to its volume kept again, with the data",
		"skip persistentvolumeclaim/db-0-tmp in default; the ephemeral volume db-0-tmp starts empty with its pod",
		"create statefulset/db in default",
		"skip pod/db-0 in default; StatefulSet db recreates it")
	for _, o := range []*unstructured.Unstructured{claim, secret} {
		if owners, uid := c.read(o, "metadata.ownerReferences"), c.read(set, "metadata.uid"); !strings.Contains(owners, uid) {
			t.Errorf("%s has the owners %s, want %s", o.GetKind(), owners, uid)
		}
	}
	c.expect([]string{c.read(volume, "spec.claimRef.uid"), c.read(volume, "spec.persistentVolumeReclaimPolicy")}, "<nil>", "Delete")
}

func TestAClaimThatHasAnotherVolumeIsNotAsItWas(t *testing.T) {
	c := newCluster(t)
	c.create(volumeYAML, "kept", "Retain", "old")
	live := c.create(claimYAML, "uid: new", "empty")
	c.expect(c.undo(false, c.parse(claimYAML, "uid: old", "kept")),
		"refuse persistentvolumeclaim/data in default; it was recreated without its data, which is in the volume kept; "+
			"scale its workload to 0, save any newer data, run `skein delete persistentvolumeclaim/data -n default`, "+
			"then undo it again with a --to time or a --from backup in which it had that volume")
	old := live.DeepCopy()
	old.SetAnnotations(map[string]string{"pv.kubernetes.io/bind-completed": "yes"})
	if err := unstructured.SetNestedField(old.Object, "lost", "spec", "volumeName"); err != nil {
		t.Fatal(err)
	}
	c.expect(c.undo(false, old), "nothing persistentvolumeclaim/data in default; its volume lost is gone: its data is not restored")
}

func TestUndoHasNoVolumeDeleted(t *testing.T) {
	c := newCluster(t)
	const note = "its reclaim policy is Retain, not Delete, which could delete its data"
	old := c.create(volumeYAML, "kept", "Delete", "old")
	c.patch(old, `{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`)
	c.expect(c.undo(false, old), "nothing persistentvolume/kept; "+note)
	c.patch(old, `{"metadata":{"annotations":{"local.skein.dev/deletion-grace-period":"720h"}},"spec":{"persistentVolumeReclaimPolicy":"Delete","claimRef":{"uid":"new"}}}`)
	c.expect(c.undo(false, old), "nothing persistentvolume/kept")
	c.remove(old)
	c.expect(c.undo(false, old), "create persistentvolume/kept; only the object is restored: its data is there only if it was retained; "+note)

	set := c.create(setYAML, "replicas: 1, persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}")
	c.patch(set, `{"spec":{"replicas":3}}`)
	c.expect(c.undo(false, set), "nothing statefulset/db in default; it keeps 3 replicas: scaling to 1 would delete the other replicas' claims")
}

func TestAServiceLosesOnlyWhatIsTakenAndThePlanSaysSo(t *testing.T) {
	c := newCluster(t)
	const service = `{apiVersion: v1, kind: Service, metadata: {namespace: default, name: %s}, spec: {type: NodePort, clusterIP: %s, ports: [%s]}}`
	old := c.create(service, "web", "10.96.0.50", "{name: a, port: 1, nodePort: 30001}, {name: b, port: 2, nodePort: 30002}")
	c.remove(old)
	c.create(service, "other", "10.96.0.51", "{port: 1, nodePort: 30001}")
	steps, err := c.Plan(t.Context(), []*unstructured.Unstructured{old}, false)
	if err != nil {
		t.Fatal(err)
	}
	c.expect(steps[0].Notes, "its node port 30001 belongs to another Service now: it gets a new one")
	if err := c.Do(t.Context(), steps[0], false); err != nil {
		t.Fatal(err)
	}
	if ip, ports := c.read(old, "spec.clusterIP"), c.read(old, "spec.ports"); ip != "10.96.0.50" || !strings.Contains(ports, "30002") {
		t.Errorf("got %s and %s, want the address and the node port that were free", ip, ports)
	}
}

func TestAStatusThatIsAFieldAsAnyOtherComesBack(t *testing.T) {
	c := newCluster(t)
	c.create(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: notes.example.com}, spec: {group: example.com,
  scope: Namespaced, names: {kind: Note, plural: notes}, versions: [{name: v1, served: true, storage: true,
  schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`)
	servertest.Eventually(t, "the kind is served", func() bool {
		groups, _ := restmapper.GetAPIGroupResources(c.client.Discovery())
		c.Mapper = restmapper.NewDiscoveryRESTMapper(groups)
		_, err := c.Mapper.RESTMapping(schema.GroupKind{Group: "example.com", Kind: "Note"})
		return err == nil
	})
	old := c.parse(`{apiVersion: example.com/v1, kind: Note, metadata: {namespace: default, name: a}, status: {id: x}}`)
	c.expect(append(c.undo(false, old), c.read(old, "status.id")), "create note/a in default; the status, which its controller writes, is not restored", "x")
}
