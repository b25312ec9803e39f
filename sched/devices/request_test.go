package devices_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/sched/devices"
)

var selectors = devices.NewSelectorCache()

func parse[T any](t *testing.T, text string) *T {
	t.Helper()
	out := new(T)
	if err := yaml.UnmarshalStrict([]byte(text), out); err != nil {
		t.Fatal(err)
	}
	return out
}

// newInventory has the class gpu, which provides example.com/gpu, and these devices on node n1.
func newInventory(t *testing.T, offered string) *devices.Inventory {
	t.Helper()
	return &devices.Inventory{
		Now: time.Now(), SearchTime: time.Minute, Selectors: selectors,
		Classes: []*resourcev1.DeviceClass{parse[resourcev1.DeviceClass](t, `{metadata: {name: gpu}, spec: {extendedResourceName: example.com/gpu}}`)},
		Slices: []*resourcev1.ResourceSlice{parse[resourcev1.ResourceSlice](t,
			`spec: {driver: d.example.com, nodeName: n1, pool: {name: p, resourceSliceCount: 1}, devices: [`+offered+`]}`)},
	}
}

// addClaim adds a claim for one device, and returns a pod of the same name that has it.
func addClaim(t *testing.T, in *devices.Inventory, name, extra string) *corev1.Pod {
	t.Helper()
	c := parse[resourcev1.ResourceClaim](t, `spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu, allocationMode: ExactCount, count: 1, `+extra+`}}]}}`)
	c.Name, c.UID = name, types.UID(name)
	in.Claims = append(in.Claims, c)
	return parse[corev1.Pod](t, fmt.Sprintf(`{metadata: {name: %[1]s, uid: %[1]s}, spec: {resourceClaims: [{name: c, resourceClaimName: %[1]s}]}}`, name))
}

func newNode(name string) *corev1.Node {
	return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
}

// place holds what the pod gets on n1, and returns the devices' names or the refusal.
func place(t *testing.T, in *devices.Inventory, pod *corev1.Pod) string {
	t.Helper()
	r := devices.NewRequest(t.Context(), in, pod)
	if why := r.Refusal(newNode("n1")); why != "" {
		return why
	}
	in.Held = append(in.Held, r.Placement("n1"))
	var names []string
	for _, c := range r.Placement("n1").Claims {
		for _, d := range c.Allocation.Devices.Results {
			names = append(names, d.Device)
		}
	}
	return strings.Join(names, " ")
}

func TestPodsInARowGetWhatIsLeft(t *testing.T) {
	const none = devices.ReasonNoDevices
	for name, row := range map[string]struct {
		offered, rule string
		requests      []string
		want          []string
	}{
		"a device is given once": {offered: `{name: a}, {name: b}`, requests: []string{"", "", ""}, want: []string{"a", "b", none}},
		"an administrator takes nothing, and gets what is taken": {
			offered: `{name: a}`, requests: []string{"adminAccess: true", "", "adminAccess: true"}, want: []string{"a", "a", "a"},
		},
		"capacity is shared until it is used up": {
			offered:  `{name: a, allowMultipleAllocations: true, capacity: {memory: {value: 5}}}`,
			requests: []string{"capacity: {requests: {memory: 3}}", "capacity: {requests: {memory: 3}}", "capacity: {requests: {memory: 2}}"},
			want:     []string{"a", none, "a"},
		},
		"a rule taints the device that it selects": {
			offered: `{name: a}, {name: b}`, rule: `{deviceSelector: {device: a}, taint: {key: hot, effect: NoSchedule}}`,
			requests: []string{"", "", "tolerations: [{key: hot, operator: Exists}]"}, want: []string{"b", none, "a"},
		},
		"a selector chooses": {
			offered:  `{name: a, attributes: {big: {bool: false}}}, {name: b, attributes: {big: {bool: true}}}`,
			requests: []string{`selectors: [{cel: {expression: 'device.attributes["d.example.com"].big'}}]`}, want: []string{"b"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			in := newInventory(t, row.offered)
			if row.rule != "" {
				in.Rules = append(in.Rules, parse[resourcev1.DeviceTaintRule](t, "spec: "+row.rule))
			}
			var got []string
			for i, extra := range row.requests {
				got = append(got, place(t, in, addClaim(t, in, fmt.Sprint("c", i), extra)))
			}
			if diff := cmp.Diff(row.want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestShareThatIsBothHeldAndWrittenCountsOnce(t *testing.T) {
	in := newInventory(t, `{name: a, allowMultipleAllocations: true, capacity: {memory: {value: 2}}}`)
	place(t, in, addClaim(t, in, "first", "capacity: {requests: {memory: 1}}"))
	in.Claims[0].Status.Allocation = in.Held[0].Claims[0].Allocation
	if got := place(t, in, addClaim(t, in, "second", "capacity: {requests: {memory: 1}}")); got != "a" {
		t.Errorf("got %q, want the other half of a", got)
	}
}

func TestPodsShareAnAllocationThatIsNotWrittenYet(t *testing.T) {
	in := newInventory(t, `{name: a}, {name: b}`)
	pod := addClaim(t, in, "shared", "")
	place(t, in, pod)
	if got := place(t, in, pod); got != "a" {
		t.Errorf("the second pod gets %q, want a", got)
	}
	r := devices.NewRequest(t.Context(), in, pod)
	if got := r.Refusal(newNode("n2")); got != devices.ReasonElsewhere || len(r.Unusable()) > 0 {
		t.Errorf("on another node: %q, and %d claims are to be given up", got, len(r.Unusable()))
	}
}

func TestSelectorThatFailsKeepsThePodFromAllNodes(t *testing.T) {
	in := newInventory(t, `{name: a}`)
	r := devices.NewRequest(t.Context(), in, addClaim(t, in, "c", `selectors: [{cel: {expression: 'device.attributes["d.example.com"].big'}}]`))
	if r.Refusal(newNode("n1")); !strings.Contains(r.Failure(), "CEL runtime error") {
		t.Errorf("got the failure %q", r.Failure())
	}
}

func TestEarlierAlternativeRanksHigher(t *testing.T) {
	in := newInventory(t, `{name: a}`)
	more := in.Slices[0].DeepCopy()
	more.Spec.NodeName, more.Spec.Pool.Name, more.Spec.Devices = new("n2"), "q", []resourcev1.Device{{Name: "a"}, {Name: "b"}}
	in.Slices = append(in.Slices, more)
	pod := addClaim(t, in, "c", "")
	in.Claims[0].Spec.Devices.Requests[0] = *parse[resourcev1.DeviceRequest](t, `{name: r, firstAvailable: [
  {name: two, deviceClassName: gpu, allocationMode: ExactCount, count: 2}, {name: one, deviceClassName: gpu, allocationMode: ExactCount, count: 1}]}`)
	r := devices.NewRequest(t.Context(), in, pod)
	if why := r.Refusal(newNode("n1")) + r.Refusal(newNode("n2")); why != "" {
		t.Fatal(why)
	}
	if r.Rank("n2") <= r.Rank("n1") {
		t.Errorf("the node with two devices has rank %d, that with one %d", r.Rank("n2"), r.Rank("n1"))
	}
}

func TestInitContainersBorrowExtendedResources(t *testing.T) {
	in := newInventory(t, `{name: a}, {name: b}, {name: c}, {name: d}`)
	pod := parse[corev1.Pod](t, `{metadata: {name: p}, spec: {
  initContainers: [
    {name: early, resources: {requests: {example.com/gpu: 2}}},
    {name: side, restartPolicy: Always, resources: {requests: {example.com/gpu: 1}}},
    {name: late, resources: {requests: {example.com/gpu: 3}}}],
  containers: [{name: main, resources: {requests: {cpu: 1, example.com/gpu: 1}}}]}}`)
	if got := place(t, in, pod); got != "a b c d" {
		t.Fatalf("got %q, want the four devices that late and side need at once", got)
	}
	var got []string
	for _, m := range in.Held[0].Extended.RequestMappings {
		got = append(got, m.ContainerName+" "+m.RequestName)
	}
	want := []string{
		"early container-1-request-0", "early container-3-request-1", "side container-1-request-0",
		"late container-3-request-1", "late container-2-request-0", "main container-3-request-1",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	in.Held = nil
	r := devices.NewRequest(t.Context(), in, pod)
	r.Refusal(parse[corev1.Node](t, `{metadata: {name: n1}, status: {allocatable: {example.com/gpu: 4}}}`))
	if p := r.Placement("n1"); len(p.Claims) > 0 || p.Extended != nil {
		t.Error("the pod gets a claim on a node whose device plugin offers the resource")
	}
}

func TestBindingConditionsFailAfterTenMinutes(t *testing.T) {
	c := parse[resourcev1.ResourceClaim](t, `status: {allocation: {allocationTimestamp: "2026-01-01T00:00:00Z", devices: {results: [{device: a, bindingConditions: [Attached]}]}}}`)
	for after, want := range map[time.Duration]devices.Binding{9 * time.Minute: devices.BindingPending, 11 * time.Minute: devices.BindingFailed} {
		if got := devices.CheckBinding(c, c.Status.Allocation.AllocationTimestamp.Add(after)); got != want {
			t.Errorf("after %v: got %v, want %v", after, got, want)
		}
	}
}
