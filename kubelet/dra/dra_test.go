package dra_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	healthv1 "k8s.io/kubelet/pkg/apis/dra-health/v1"
	drav1 "k8s.io/kubelet/pkg/apis/dra/v1"
	drav1beta1 "k8s.io/kubelet/pkg/apis/dra/v1beta1"

	"skein.dev/skein/kubelet/dra"
	"skein.dev/skein/kubelet/plugin"
)

const driverName = "gpu.example.test"

// driver prepares a claim's devices as the API has them, and names each gpu=DEVICE.
type driver struct {
	drav1.UnimplementedDRAPluginServer
	healthv1.UnimplementedDRAResourceHealthServer

	client  *fake.Clientset
	reports chan *healthv1.DeviceHealth
	stop    func()

	mu       sync.Mutex // guards the fields below
	prepared map[string]bool
	refusal  string
}

func (d *driver) NodePrepareResources(ctx context.Context, req *drav1.NodePrepareResourcesRequest) (*drav1.NodePrepareResourcesResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	out := &drav1.NodePrepareResourcesResponse{Claims: map[string]*drav1.NodePrepareResourceResponse{}}
	for _, c := range req.Claims {
		claim, err := d.client.ResourceV1().ResourceClaims(c.Namespace).Get(ctx, c.Name, metav1.GetOptions{})
		if err != nil {
			return nil, err
		}
		answer := &drav1.NodePrepareResourceResponse{Error: d.refusal}
		for _, r := range claim.Status.Allocation.Devices.Results {
			answer.Devices = append(answer.Devices, &drav1.Device{RequestNames: []string{r.Request}, PoolName: r.Pool, DeviceName: r.Device, CdiDeviceIds: []string{"gpu=" + r.Device}})
		}
		out.Claims[c.Uid], d.prepared[c.Name] = answer, true
	}
	return out, nil
}

func (d *driver) NodeUnprepareResources(_ context.Context, req *drav1.NodeUnprepareResourcesRequest) (*drav1.NodeUnprepareResourcesResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	out := &drav1.NodeUnprepareResourcesResponse{Claims: map[string]*drav1.NodeUnprepareResourceResponse{}}
	for _, c := range req.Claims {
		if d.refusal == "" { // otherwise it says nothing about the claim
			delete(d.prepared, c.Name)
			out.Claims[c.Uid] = &drav1.NodeUnprepareResourceResponse{}
		}
	}
	return out, nil
}

func (d *driver) NodeWatchResources(_ *healthv1.NodeWatchResourcesRequest, stream healthv1.DRAResourceHealth_NodeWatchResourcesServer) error {
	for {
		select {
		case r := <-d.reports:
			if err := stream.Send(&healthv1.NodeWatchResourcesResponse{Devices: []*healthv1.DeviceHealth{r}}); err != nil {
				return err
			}
		case <-stream.Context().Done():
			return nil
		}
	}
}

func (d *driver) listPrepared() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return strings.Join(slices.Sorted(maps.Keys(d.prepared)), " ")
}

func (d *driver) refuse(why string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.refusal = why
}

// node is the kubelet's part.
type node struct {
	*testing.T
	*dra.Drivers

	root    string
	client  *fake.Clientset
	sockets int
}

func newNode(t *testing.T) *node {
	t.Helper()
	root, err := os.MkdirTemp("", "dra") //nolint:usetesting // short: a socket's path has 108 bytes at most
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(root) })
	n := &node{T: t, root: root, client: fake.NewClientset()}
	n.restartKubelet()
	return n
}

func (n *node) restartKubelet() {
	var err error
	n.Drivers, err = dra.New(dra.Config{
		NodeName: "n1", RootDir: n.root, Client: n.client, Changed: func() {}, HealthChanged: func() {}, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		n.Fatal(err)
	}
	if err := n.Load(); err != nil {
		n.Fatal(err)
	}
}

// startDriver registers a new instance that serves only that version. Its stop kills it: the
// registration stays.
func (n *node) startDriver(service string) *driver {
	n.sockets++
	d := &driver{client: n.client, prepared: map[string]bool{}, reports: make(chan *healthv1.DeviceHealth)}
	socket := filepath.Join(n.root, fmt.Sprint(n.sockets))
	ctx, cancel := context.WithCancel(n.Context())
	var server, sessions sync.WaitGroup
	listening := make(chan bool)
	server.Go(func() {
		err := plugin.Serve(ctx, socket, func(s grpc.ServiceRegistrar) {
			healthv1.RegisterDRAResourceHealthServer(s, d)
			if service == drav1.DRAPluginService {
				drav1.RegisterDRAPluginServer(s, d)
			} else {
				drav1beta1.RegisterDRAPluginServer(s, drav1beta1.V1ServerWrapper{DRAPluginServer: d})
			}
			close(listening)
		})
		if err != nil {
			n.Error(err)
		}
	})
	<-listening
	d.stop = func() { cancel(); server.Wait() }
	session, err := n.Register(ctx, plugin.Plugin{Name: driverName, Endpoint: socket, Versions: []string{service, healthv1.DRAResourceHealthService}})
	if err != nil {
		n.Fatal(err)
	}
	sessions.Go(func() { session(n.Context()) })
	n.Cleanup(func() { d.stop(); sessions.Wait() })
	return d
}

// allocate writes a claim with a request for each of the devices, named as it is.
func (n *node) allocate(name, uid, devices string, pods ...*corev1.Pod) *resourcev1.ResourceClaim {
	c := &resourcev1.ResourceClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "ns", UID: types.UID(uid)}}
	c.Status.Allocation = &resourcev1.AllocationResult{}
	for d := range strings.FieldsSeq(devices) {
		c.Status.Allocation.Devices.Results = append(c.Status.Allocation.Devices.Results, resourcev1.DeviceRequestAllocationResult{Request: d, Driver: driverName, Pool: "n1", Device: d})
	}
	for _, p := range pods {
		c.Status.ReservedFor = append(c.Status.ReservedFor, resourcev1.ResourceClaimConsumerReference{Resource: "pods", Name: p.Name, UID: p.UID})
	}
	n.writeClaim(c)
	return c
}

func (n *node) writeClaim(c *resourcev1.ResourceClaim) {
	claims := n.client.ResourceV1().ResourceClaims("ns")
	_ = claims.Delete(n.Context(), c.Name, metav1.DeleteOptions{}) // there may be none
	if _, err := claims.Create(n.Context(), c, metav1.CreateOptions{}); err != nil {
		n.Fatal(err)
	}
}

// newPod has one container, which uses that request of the claim.
func newPod(name, claim, request string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "ns", UID: types.UID(name)}, Spec: corev1.PodSpec{
		ResourceClaims: []corev1.PodResourceClaim{{Name: "own", ResourceClaimName: &claim}},
		Containers:     []corev1.Container{{Name: "app", Resources: corev1.ResourceRequirements{Claims: []corev1.ResourceClaim{{Name: "own", Request: request}}}}},
	}}
}

// start makes the pod's sandbox, and returns the devices of its container or the error.
func (n *node) start(pod *corev1.Pod) string {
	if err := n.Prepare(n.Context(), pod); err != nil {
		return err.Error()
	}
	return n.startContainer(pod)
}

func (n *node) startContainer(pod *corev1.Pod) string {
	names, err := n.ListCDIDevices(n.Context(), pod, &pod.Spec.Containers[0])
	if err != nil {
		return err.Error()
	}
	return strings.Join(names, " ")
}

func (n *node) end(pod *corev1.Pod) string { return fmt.Sprint(n.Unprepare(n.Context(), pod.UID)) }

func (n *node) expect(what string, got, want any) {
	n.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		n.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func (n *node) waitFor(what string, get func() string, want string) {
	n.Helper()
	for end := time.Now().Add(time.Minute); get() != want; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			n.Fatalf("%s: got %q, want %q", what, get(), want)
		}
	}
}

const (
	ended        = "<nil>"
	unregistered = "DRA driver gpu.example.test is not registered"
)

func TestASharedClaimIsUnpreparedAfterItsLastPod(t *testing.T) {
	for _, service := range []string{drav1.DRAPluginService, drav1beta1.DRAPluginService} {
		n := newNode(t)
		d := n.startDriver(service)
		p, q := newPod("p", "c", ""), newPod("q", "c", "b")
		n.allocate("c", "1", "a b", p, q)
		n.expect("all requests", n.start(p), "gpu=a gpu=b")
		n.expect("one request", n.start(q), "gpu=b")
		n.expect("after the first pod", []string{n.end(p), d.listPrepared()}, []string{ended, "c"})
		n.expect("after the last", []string{n.end(q), d.listPrepared()}, []string{ended, ""})
		n.expect("pods on record", len(n.ListPods()), 0)
	}
}

func TestAClaimIsPreparedOnlyOnTheNodeOfItsDevices(t *testing.T) {
	for node, want := range map[string]string{"n1": "gpu=a", "n2": "ResourceClaim c has devices of another node"} {
		n := newNode(t)
		n.startDriver(drav1.DRAPluginService)
		p := newPod("p", "c", "")
		p.Spec.NodeName = "n1"
		c := n.allocate("c", "1", "a", p)
		c.Status.Allocation.NodeSelector = &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
			MatchFields: []corev1.NodeSelectorRequirement{{Key: "metadata.name", Operator: corev1.NodeSelectorOpIn, Values: []string{node}}},
		}}}
		n.writeClaim(c)
		n.expect("allocated on "+node, n.start(p), want)
	}
}

func TestAPodThatNoDriverHasHeardOfCanEnd(t *testing.T) {
	n := newNode(t)
	p, stranger, heir := newPod("p", "c", ""), newPod("stranger", "c", ""), newPod("heir", "", "")
	heir.Spec.ResourceClaims[0] = corev1.PodResourceClaim{Name: "own", ResourceClaimTemplateName: new("t")}
	heir.Status.ResourceClaimStatuses = []corev1.PodResourceClaimStatus{{Name: "own", ResourceClaimName: new("c")}}
	n.allocate("c", "1", "a", p, heir)
	n.expect("no driver", n.start(p), unregistered)
	n.startDriver(drav1.DRAPluginService)
	n.expect("not reserved", n.start(stranger), "pod stranger (stranger) is not allowed to use ResourceClaim c (1)")
	n.expect("not made for it", n.start(heir), "ResourceClaim ns/c was not created for Pod ns/heir (Pod is not owner)")
	n.expect("pods on record", len(n.ListPods()), 0)
}

func TestAClaimStaysOnRecordUntilTheDriverHasUnpreparedIt(t *testing.T) {
	n := newNode(t)
	d, p := n.startDriver(drav1.DRAPluginService), newPod("p", "c", "")
	n.allocate("c", "1", "a", p)
	d.refuse("half done")
	n.expect("start", n.start(p), "NodePrepareResources of driver gpu.example.test: failed for ResourceClaim c: half done")
	n.expect("end", n.end(p), "NodeUnprepareResources of driver gpu.example.test: no result for ResourceClaim c")
	n.expect("held", n.Holds(p.UID), true)
	d.refuse("")
	n.expect("at last", []any{n.end(p), d.listPrepared(), n.Holds(p.UID)}, []any{ended, "", false})
}

func TestWhatAPodHadThatWasDeletedByForceIsNotGivenAwayWhileItRuns(t *testing.T) {
	n := newNode(t)
	n.startDriver(drav1.DRAPluginService)
	old, same, other := newPod("old", "c", ""), newPod("same", "c", ""), newPod("other", "d", "")
	n.allocate("c", "1", "a", old)
	n.start(old)
	n.allocate("c", "1", "b", same)
	n.expect("allocated anew", n.start(same), "ResourceClaim c is still prepared with its previous devices")
	n.allocate("c", "2", "b", same)
	n.expect("made anew", n.start(same), "old ResourceClaim with same name c and different UID 1 still exists")
	n.allocate("d", "3", "a", other)
	n.expect("its device", n.start(other), "device gpu.example.test/n1/a of ResourceClaim d is still prepared for another claim")
	admin := newPod("admin", "e", "")
	claim := n.allocate("e", "4", "a", admin)
	claim.Status.Allocation.Devices.Results[0].AdminAccess = new(true)
	n.writeClaim(claim)
	n.expect("with admin access", n.start(admin), "gpu=a")
	n.end(old)
	n.expect("when it has ended", []string{n.start(same), n.start(other)}, []string{"gpu=b", "gpu=a"})
}

func TestClaimsArePreparedAgainForASandboxAfterARestart(t *testing.T) {
	n := newNode(t)
	n.startDriver(drav1.DRAPluginService)
	p := newPod("p", "c", "")
	n.allocate("c", "1", "a", p)
	n.start(p)
	n.restartKubelet()
	n.expect("a container restarts without the driver", n.startContainer(p), "gpu=a")
	n.expect("the pod does not end without it", n.end(p), unregistered)
	d := n.startDriver(drav1.DRAPluginService)
	n.expect("a new sandbox", []string{n.start(p), d.listPrepared()}, []string{"gpu=a", "c"})
}

func TestTheOldInstanceGoesOnWhenTheNewOneDies(t *testing.T) {
	n := newNode(t)
	old, next := n.startDriver(drav1.DRAPluginService), n.startDriver(drav1.DRAPluginService)
	p := newPod("p", "c", "")
	n.allocate("c", "1", "a", p)
	n.waitFor("the new one is called", func() string { n.end(p); n.start(p); return next.listPrepared() }, "c")
	next.stop()
	q := newPod("q", "d", "")
	n.allocate("d", "2", "b", q)
	n.waitFor("a pod", func() string { return n.start(q) }, "gpu=b")
	n.expect("the old one has it", strings.Contains(old.listPrepared(), "d"), true)
}

func TestAnExtendedResourceGetsTheDevicesOfItsRequest(t *testing.T) {
	n := newNode(t)
	n.startDriver(drav1.DRAPluginService)
	p := newPod("p", "", "")
	p.Spec.ResourceClaims = nil
	p.Spec.Containers[0].Resources = corev1.ResourceRequirements{Requests: corev1.ResourceList{"example.test/gpu": resource.MustParse("1")}}
	p.Status.ExtendedResourceClaimStatus = &corev1.PodExtendedResourceClaimStatus{ResourceClaimName: "c", RequestMappings: []corev1.ContainerExtendedResourceRequest{
		{ContainerName: "other", ResourceName: "example.test/gpu", RequestName: "a"}, {ContainerName: "app", ResourceName: "example.test/gpu", RequestName: "b"},
	}}
	n.allocate("c", "1", "a b", p)
	n.expect("devices", n.start(p), "gpu=b")
}

func TestHealthIsKnownWhileItsReportHolds(t *testing.T) {
	n := newNode(t)
	d, p := n.startDriver(drav1.DRAPluginService), newPod("p", "c", "a")
	n.allocate("c", "1", "a b", p)
	n.start(p)
	describe := func() string {
		st := n.DescribeHealth(p, &p.Spec.Containers[0])[0]
		r, bytes := st.Resources[0], 0
		if r.Message != nil {
			bytes = len(*r.Message)
		}
		return fmt.Sprintln(st.Name, len(st.Resources), r.ResourceID, r.Health, bytes)
	}
	a := &healthv1.DeviceIdentifier{PoolName: "n1", DeviceName: "a"}
	broken := &healthv1.DeviceHealth{Device: a, Health: healthv1.HealthStatus_UNHEALTHY, Message: strings.Repeat("é", 600), HealthCheckTimeoutSeconds: 1 << 62}
	d.reports <- broken
	n.waitFor("reported", describe, "claim:own/a 1 gpu=a Unhealthy 1023\n")
	d.reports <- &healthv1.DeviceHealth{Device: a, Health: healthv1.HealthStatus_HEALTHY, HealthCheckTimeoutSeconds: 1}
	n.waitFor("expired", describe, "claim:own/a 1 gpu=a Unknown 0\n")
	d.reports <- broken
	n.waitFor("reported again", describe, "claim:own/a 1 gpu=a Unhealthy 1023\n")
	d.stop()
	n.waitFor("without the driver", describe, "claim:own/a 1 gpu=a Unknown 0\n")
}

func TestTheSlicesOfADriverThatStaysAwayAreRemovedOnce(t *testing.T) {
	n := newNode(t)
	n.startDriver(drav1.DRAPluginService)
	for _, want := range [][]string{{"spec.driver=gpu.example.test,spec.nodeName=n1"}, nil} {
		synctest.Test(t, func(t *testing.T) {
			n := &node{T: t, root: n.root, client: fake.NewClientset()}
			n.restartKubelet()
			go n.Drivers.Run(t.Context())
			time.Sleep(29 * time.Second)
			n.expect("requests while it may come back", len(n.client.Actions()), 0)
			time.Sleep(time.Hour)
			var got []string
			for _, a := range n.client.Actions() {
				got = append(got, a.(clienttesting.DeleteCollectionAction).GetListRestrictions().Fields.String())
			}
			n.expect("removed", got, want)
		})
	}
}
