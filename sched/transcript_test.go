package sched_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	resourcev1 "k8s.io/api/resource/v1"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/role"
	"skein.dev/skein/sched"
	"skein.dev/skein/tests/transcript"
)

// TestTranscripts replays each cluster in testdata: commands ("$ ") of users,
// kubelets and controllers, each with what the scheduler wrote to the API then.
func TestTranscripts(t *testing.T) {
	transcript.Compare(t, "testdata/*.txt", func(t *testing.T, want []byte) (got []byte) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) { got = replayScript(t, string(want)) })
		return got
	})
}

func replayScript(t *testing.T, script string) []byte {
	t.Helper()
	w := newWorld(t)
	w.start()
	defer func() { w.stop() }() // that of the last start
	for line := range strings.Lines(script) {
		if line[0] == ' ' {
			continue // an answer, which is written anew
		}
		w.out.WriteString(line)
		if command, ok := strings.CutPrefix(line, "$ "); ok {
			if err := w.runCommand(strings.Fields(command)); err != nil {
				t.Fatalf("%s: %v", line, err)
			}
			time.Sleep(time.Millisecond) // for whoever waits a moment
			synctest.Wait()
			w.show()
		}
	}
	return w.out.Bytes()
}

// world is an API whose bindings take effect and whose pods end only when a
// kubelet says so, with a scheduler on it.
type world struct {
	*testing.T
	out      bytes.Buffer
	client   *fake.Clientset
	recorder *events.FakeRecorder
	sched    *sched.Scheduler
	epoch    uint64
	shown    int      // actions
	failures []string // of the next bindings
	stop     func()

	unbindable map[string]bool // pods whose every binding is refused
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{T: t, client: fake.NewClientset(), recorder: events.NewFakeRecorder(1000), unbindable: map[string]bool{}}
	w.client.PrependReactor("create", "pods", w.bind)
	w.client.PrependReactor("delete", "pods", w.terminate)
	factory := informers.NewSharedInformerFactory(kubernetes.Interface(w.client), 0)
	var err error
	w.sched, err = sched.New(sched.Config{Volumes: true, ConfigMaps: factory.Core().V1().ConfigMaps().Informer(), Kit: component.Kit{
		Client: w.client, Informers: factory, Recorder: w.recorder, Log: slog.New(slog.DiscardHandler),
	}})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	factory.Start(done)
	t.Cleanup(func() { close(done); factory.Shutdown() })
	return w
}

// start gives the role to the scheduler, once more with every call.
func (w *world) start() {
	w.epoch++
	ctx, cancel := context.WithCancel(w.Context())
	ended := make(chan error, 1)
	go func() { ended <- w.sched.Run(ctx, role.Fence{Role: role.Scheduler, Epoch: w.epoch}, nil) }()
	w.stop = func() {
		cancel()
		if err := <-ended; err != nil {
			w.Errorf("Run: %v", err)
		}
	}
	time.Sleep(time.Second) // its informers sync
}

func podResource() schema.GroupVersionResource { return corev1.SchemeGroupVersion.WithResource("pods") }

func (w *world) bind(a clienttesting.Action) (bool, runtime.Object, error) {
	if a.GetSubresource() != "binding" {
		return false, nil, nil
	}
	b := a.(clienttesting.CreateAction).GetObject().(*corev1.Binding)
	how := ""
	if len(w.failures) > 0 {
		how, w.failures = w.failures[0], w.failures[1:]
	}
	if how == "refused" || w.unbindable[b.Name] {
		return true, nil, errors.New("the API is busy")
	}
	err := w.changePod(b.Name, func(p *corev1.Pod) {
		p.Spec.NodeName, p.Status.NominatedNodeName = b.Target.Name, ""
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}}
	})
	if how == "unanswered" {
		err = context.DeadlineExceeded
	}
	return true, b, err
}

func (w *world) terminate(a clienttesting.Action) (bool, runtime.Object, error) {
	return true, nil, w.changePod(a.(clienttesting.DeleteAction).GetName(), func(p *corev1.Pod) {
		p.DeletionTimestamp = &metav1.Time{Time: time.Now()}
	})
}

func (w *world) changePod(name string, change func(*corev1.Pod)) error {
	obj, err := w.client.Tracker().Get(podResource(), "default", name)
	if err != nil {
		return err
	}
	p := obj.(*corev1.Pod).DeepCopy()
	change(p)
	return w.client.Tracker().Update(podResource(), p, "default")
}

func (w *world) changeNode(name string, change func(*corev1.Node)) error {
	nodes := corev1.SchemeGroupVersion.WithResource("nodes")
	obj, err := w.client.Tracker().Get(nodes, "", name)
	if err != nil {
		return err
	}
	n := obj.(*corev1.Node).DeepCopy()
	change(n)
	return w.client.Tracker().Update(nodes, n, "")
}

// runCommand carries out a line: a verb, a name and options.
func (w *world) runCommand(f []string) error {
	name, options := "", map[string]string{}
	for _, word := range f[1:] {
		if key, value, ok := strings.Cut(word, "="); ok {
			options[key] = value
		} else {
			name = word
		}
	}
	if known, err := w.runGroupCommand(f[0], name, options); known {
		return err
	}
	switch f[0] {
	case "node": // node n1 cpu=2: it comes
		return w.client.Tracker().Add(nodeWith(name, options))
	case "pod": // pod web cpu=1: a user makes it
		return w.client.Tracker().Add(podWith(name, options))
	case "resize", "label", "open": // of a pod
		return w.changePod(name, func(p *corev1.Pod) {
			switch f[0] {
			case "open":
				p.Spec.SchedulingGates = nil
			case "label":
				p.Labels = options
			default:
				p.Generation++
				p.Spec.Containers[0].Resources.Requests[corev1.ResourceCPU] = resource.MustParse(options["cpu"])
			}
		})
	case "actuate": // actuate web cpu=1: the kubelet reports what its container has
		return w.changePod(name, func(p *corev1.Pod) {
			has := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(options["cpu"])}
			p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "c", Resources: &corev1.ResourceRequirements{Requests: has}}}
		})
	case "cordon": // cordon n1
		return w.changeNode(name, func(n *corev1.Node) { n.Spec.Unschedulable = true })
	case "taint": // taint n1 key=disk
		return w.changeNode(name, func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: options["key"], Effect: corev1.TaintEffectNoSchedule}}
		})
	case "lose": // lose n1: the node's object is deleted
		return w.client.Tracker().Delete(corev1.SchemeGroupVersion.WithResource("nodes"), "", name)
	case "namespace": // namespace default tier=a: it comes with these labels
		return w.client.Tracker().Add(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: options}})
	case "finish": // its containers have ended
		return w.changePod(name, func(p *corev1.Pod) { p.Status.Phase = corev1.PodSucceeded })
	case "gone": // the kubelet has ended it
		return w.client.Tracker().Delete(podResource(), "default", name)
	case "budget": // budget web allowed=0
		allowed, err := strconv.ParseInt(options["allowed"], 10, 32)
		b := &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"}}
		b.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}
		b.Status.DisruptionsAllowed = int32(allowed)
		return errors.Join(err, w.client.Tracker().Add(b))
	case "binding": // binding refused, binding unanswered: what becomes of the next one
		w.failures = append(w.failures, name)
	case "wait":
		d, err := time.ParseDuration(name)
		time.Sleep(d)
		return err
	case "restart": // the role moves away and comes back
		w.stop()
		w.start()
	default:
		return w.runVolumeCommand(f[0], name, options)
	}
	return nil
}

func (w *world) runVolumeCommand(verb, name string, options map[string]string) error {
	switch verb {
	case "class": // class local provisioner=example.com/x: its volumes wait for a pod
		mode := storagev1.VolumeBindingWaitForFirstConsumer
		return w.client.Tracker().Add(&storagev1.StorageClass{
			ObjectMeta: metav1.ObjectMeta{Name: name}, Provisioner: cmp.Or(options["provisioner"], "kubernetes.io/no-provisioner"), VolumeBindingMode: &mode,
		})
	case "claim": // claim data class=local size=1Gi
		c := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)}}
		c.Spec.StorageClassName = new(options["class"])
		c.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.PersistentVolumeAccessMode(cmp.Or(options["mode"], "ReadWriteOnce"))}
		c.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(cmp.Or(options["size"], "1Gi"))}
		c.Spec.VolumeName = options["volume"]
		return w.client.Tracker().Add(c)
	case "volume": // volume v1 class=local size=2Gi node=n1
		v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}}
		v.Spec.StorageClassName, v.Spec.AccessModes = options["class"], []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
		v.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(cmp.Or(options["size"], "1Gi"))}
		v.Status.Phase = corev1.VolumeAvailable
		if d := options["driver"]; d != "" {
			v.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: d, VolumeHandle: name}
		}
		if n := options["node"]; n != "" {
			v.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
				MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{n}}},
			}}}}
		}
		return w.client.Tracker().Add(v)
	case "driver": // driver example.com/x node=n1 limit=2: it runs there and attaches that many volumes
		limit, err := strconv.ParseInt(options["limit"], 10, 32)
		n := &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: options["node"]}}
		n.Spec.Drivers = []storagev1.CSINodeDriver{{Name: name, NodeID: n.Name, Allocatable: &storagev1.VolumeNodeResources{Count: new(int32(limit))}}}
		return errors.Join(err, w.client.Tracker().Add(n))
	case "bound": // bound data volume=v1: the volume binder has completed the claim
		claims := corev1.SchemeGroupVersion.WithResource("persistentvolumeclaims")
		obj, err := w.client.Tracker().Get(claims, "default", name)
		if err != nil {
			return err
		}
		c := obj.(*corev1.PersistentVolumeClaim).DeepCopy()
		c.Spec.VolumeName = options["volume"]
		return w.client.Tracker().Update(claims, c, "default")
	}
	return errors.New("unknown command")
}

func podWith(name string, options map[string]string) *corev1.Pod {
	p := pod(name, cmp.Or(options["cpu"], "100m"))
	p.UID = types.UID(name)
	p.Labels["app"], _, _ = strings.Cut(name, "-")
	if priority, err := strconv.ParseInt(options["priority"], 10, 32); err == nil {
		p.Spec.Priority = new(int32(priority))
	}
	if claim := options["claim"]; claim != "" {
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim},
		}}}
	}
	if device := options["device"]; device != "" {
		p.Spec.ResourceClaims = []corev1.PodResourceClaim{{Name: "d", ResourceClaimName: &device}}
	}
	if tier := options["near-tier"]; tier != "" { // any pod of a namespace with this label
		p.Spec.Affinity = &corev1.Affinity{PodAffinity: &corev1.PodAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{
			TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{},
			NamespaceSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"tier": tier}},
		}}}}
	}
	if gate := options["gate"]; gate != "" {
		p.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: gate}}
	}
	addGroupAndDeadline(p, options)
	p.Spec.SchedulerName = cmp.Or(options["scheduler"], p.Spec.SchedulerName)
	return p
}

// show lists what the scheduler has written since the last command, sorted,
// because only the decisions have an order.
func (w *world) show() {
	var lines []string
	all := w.client.Actions()
	for _, a := range all[w.shown:] {
		if l := describeWrite(a); l != "" {
			lines = append(lines, l)
		}
	}
	w.shown = len(all)
	for len(w.recorder.Events) > 0 {
		lines = append(lines, "event: "+<-w.recorder.Events)
	}
	slices.Sort(lines)
	for _, l := range lines {
		fmt.Fprintln(&w.out, " ", l)
	}
}

func describeWrite(a clienttesting.Action) string {
	switch a := a.(type) {
	case clienttesting.CreateAction: // updates are of this type, too
		switch o := a.GetObject().(type) {
		case *corev1.Binding:
			return "bind " + o.Name + " to " + o.Target.Name
		case *schedulingv1beta1.PodGroup:
			return describeGroup(o)
		case *resourcev1.ResourceClaim:
			if a.GetSubresource() == "status" {
				return describeClaim(o)
			}
		case *corev1.PersistentVolume:
			return "volume " + o.Name + " is for " + o.Spec.ClaimRef.Name
		}
	case clienttesting.DeleteAction:
		return "delete " + a.GetName()
	case clienttesting.PatchAction:
		var patch struct {
			Metadata struct{ Annotations map[string]string }
			Status   struct {
				Conditions        []corev1.PodCondition
				NominatedNodeName *string
			}
		}
		if err := json.Unmarshal(a.GetPatch(), &patch); err != nil {
			return err.Error()
		}
		var parts []string
		for _, c := range patch.Status.Conditions {
			parts = append(parts, fmt.Sprintf("%s=%s %s", c.Type, c.Status, c.Reason))
		}
		if n := patch.Status.NominatedNodeName; n != nil {
			parts = append(parts, "nominated on "+cmp.Or(*n, "no node"))
		}
		for _, v := range patch.Metadata.Annotations {
			parts = append(parts, "selects "+v)
		}
		return a.GetName() + ": " + strings.Join(parts, ", ")
	}
	return ""
}
