package deviceplugin_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"skein.dev/skein/kubelet/deviceplugin"
	"skein.dev/skein/kubelet/plugin"
	"skein.dev/skein/kubelet/topology"
)

const gpu = "example.test/gpu"

// gpuPlugin has the devices a and b on NUMA node 0, c and d on node 1. It answers Allocate with
// their names in GPUS, and prefers the last ones and one that it does not have.
type gpuPlugin struct {
	pluginapi.UnimplementedDevicePluginServer

	options *pluginapi.DevicePluginOptions
	broken  chan string // takes the ids of the devices that are unhealthy from then on
	started chan string
}

func (g *gpuPlugin) GetDevicePluginOptions(context.Context, *pluginapi.Empty) (*pluginapi.DevicePluginOptions, error) {
	return g.options, nil
}

func (g *gpuPlugin) ListAndWatch(_ *pluginapi.Empty, stream pluginapi.DevicePlugin_ListAndWatchServer) error {
	for broken := ""; ; {
		list := &pluginapi.ListAndWatchResponse{}
		for i, id := range []string{"a", "b", "c", "d", "d"} {
			d := &pluginapi.Device{ID: id, Health: pluginapi.Healthy, Topology: &pluginapi.TopologyInfo{Nodes: []*pluginapi.NUMANode{{ID: int64(i / 2)}}}}
			if strings.Contains(broken, id) {
				d.Health = pluginapi.Unhealthy
			}
			list.Devices = append(list.Devices, d)
		}
		if err := stream.Send(list); err != nil {
			return err
		}
		select {
		case broken = <-g.broken:
		case <-stream.Context().Done():
			return nil
		}
	}
}

func (*gpuPlugin) GetPreferredAllocation(_ context.Context, req *pluginapi.PreferredAllocationRequest) (*pluginapi.PreferredAllocationResponse, error) {
	r := req.ContainerRequests[0]
	last := r.AvailableDeviceIDs[len(r.AvailableDeviceIDs)-int(r.AllocationSize)+len(r.MustIncludeDeviceIDs):]
	return &pluginapi.PreferredAllocationResponse{ContainerResponses: []*pluginapi.ContainerPreferredAllocationResponse{{DeviceIDs: slices.Concat(r.MustIncludeDeviceIDs, last, []string{"z"})}}}, nil
}

func (*gpuPlugin) Allocate(_ context.Context, req *pluginapi.AllocateRequest) (*pluginapi.AllocateResponse, error) {
	env := map[string]string{"GPUS": strings.Join(req.ContainerRequests[0].DevicesIds, "")}
	return &pluginapi.AllocateResponse{ContainerResponses: []*pluginapi.ContainerAllocateResponse{{Envs: env}}}, nil
}

func (g *gpuPlugin) PreStartContainer(_ context.Context, req *pluginapi.PreStartContainerRequest) (*pluginapi.PreStartContainerResponse, error) {
	g.started <- strings.Join(req.DevicesIds, "")
	return &pluginapi.PreStartContainerResponse{}, nil
}

// node is the kubelet's part with one plugin.
type node struct {
	*testing.T
	*deviceplugin.Plugins

	root                    string
	gpus                    *gpuPlugin
	gone                    sync.Map // of pods' UIDs
	stopKubelet, stopPlugin func()
}

func newNode(t *testing.T, options *pluginapi.DevicePluginOptions) *node {
	t.Helper()
	root, err := os.MkdirTemp("", "dp") //nolint:usetesting // short: a socket's path has 108 bytes at most
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(root) })
	n := &node{T: t, root: root, gpus: &gpuPlugin{options: options, broken: make(chan string), started: make(chan string, 8)}}
	if err := n.startKubelet(); err != nil {
		t.Fatal(err)
	}
	n.startPlugin()
	return n
}

// keepRunning calls run until the test ends or stop is called.
func (n *node) keepRunning(run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(n.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := run(ctx); err != nil {
			n.Error(err)
		}
	})
	n.Cleanup(wg.Wait)
	return func() { cancel(); wg.Wait() }
}

func (n *node) waitUntil(what string, ok func() bool) {
	n.Helper()
	for end := time.Now().Add(time.Minute); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			n.Fatal("never:", what)
		}
	}
}

func (n *node) socket(name string) string { return filepath.Join(n.root, "device-plugins", name) }

func (n *node) waitForSocket(name string) {
	n.waitUntil(name, func() bool { _, err := os.Stat(n.socket(name)); return err == nil })
}

// startKubelet returns the error of Load.
func (n *node) startKubelet() (err error) {
	n.Plugins, err = deviceplugin.New(deviceplugin.Config{
		RootDir: n.root, Changed: func() {}, Log: slog.New(slog.DiscardHandler),
		IsLeaving: func(uid types.UID) bool { _, gone := n.gone.Load(uid); return gone },
	})
	if err != nil {
		n.Fatal(err)
	}
	err = n.Load()
	n.stopKubelet = n.keepRunning(n.Plugins.Run)
	n.waitForSocket("kubelet.sock")
	return err
}

func (n *node) register(req *pluginapi.RegisterRequest) error {
	conn, err := plugin.Dial(n.socket("kubelet.sock"))
	if err != nil {
		n.Fatal(err)
	}
	defer conn.Close()
	_, err = pluginapi.NewRegistrationClient(conn).Register(n.Context(), req, grpc.WaitForReady(true))
	return err
}

func (n *node) startPlugin() {
	n.stopPlugin = n.keepRunning(func(ctx context.Context) error {
		return plugin.Serve(ctx, n.socket("gpu.sock"), func(s grpc.ServiceRegistrar) { pluginapi.RegisterDevicePluginServer(s, n.gpus) })
	})
	n.waitForSocket("gpu.sock")
	if err := n.register(&pluginapi.RegisterRequest{Version: pluginapi.Version, Endpoint: "gpu.sock", ResourceName: gpu}); err != nil {
		n.Fatal(err)
	}
	n.waitForHealthy(4)
}

func (n *node) waitForHealthy(count int) {
	n.Helper()
	n.waitUntil("healthy devices", func() bool { return len(n.ListHealthy()[gpu]) == count })
}

// restartKubelet leaves the plugin stopped.
func (n *node) restartKubelet() error {
	n.stopKubelet()
	n.stopPlugin()
	return n.startKubelet()
}

// newPod has a container for each of the words: its name, which begins with init or side if it
// is one of those, and as the last letter its number of devices.
func newPod(uid string, containers ...string) *corev1.Pod {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: types.UID(uid)}}
	for _, name := range containers {
		c := corev1.Container{Name: name, Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{gpu: resource.MustParse(name[len(name)-1:])}}}
		if strings.HasPrefix(name, "side") {
			c.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
		}
		if strings.HasPrefix(name, "app") {
			pod.Spec.Containers = append(pod.Spec.Containers, c)
		} else {
			pod.Spec.InitContainers = append(pod.Spec.InitContainers, c)
		}
	}
	return pod
}

func (n *node) admit(pod *corev1.Pod, nodes ...int) error {
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		if err := n.Allocate(n.Context(), pod, &c, topology.NewMask(nodes...)); err != nil {
			n.Release(pod.UID)
			return err
		}
	}
	return nil
}

// start makes the pod's sandbox, and returns the devices of its containers or the error.
func (n *node) start(pod *corev1.Pod) string {
	if err := n.Prepare(n.Context(), pod); err != nil {
		return err.Error()
	}
	return n.startContainers(pod)
}

func (n *node) startContainers(pod *corev1.Pod) string {
	var all []string
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		edits, err := n.PrepareContainer(n.Context(), pod, c.Name)
		if err != nil {
			return err.Error()
		}
		all = append(all, edits.Envs["GPUS"])
	}
	return strings.Join(all, " ")
}

func (n *node) run(pod *corev1.Pod, nodes ...int) string {
	if err := n.admit(pod, nodes...); err != nil {
		return "rejected: " + err.Error()
	}
	return n.start(pod)
}

func (n *node) expect(what string, got, want any) {
	n.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		n.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

const unregistered = "the device plugin for example.test/gpu is not registered"

func TestContainersGetTheDevicesOfInitContainersButNotOfSidecars(t *testing.T) {
	n := newNode(t, &pluginapi.DevicePluginOptions{})
	n.expect("a pod", n.run(newPod("p", "init2", "side1", "initagain1", "app2", "appnone0")), "ab a b bc ")
	n.expect("one too many", n.run(newPod("q", "app2")), "rejected: requested number of devices unavailable for example.test/gpu. Requested: 2, Available: 1")
	n.Release("p")
	n.expect("after the release", n.run(newPod("r", "app4")), "abcd")
}

func TestThePluginChoosesAmongTheDevicesOnTheNUMANodes(t *testing.T) {
	n := newNode(t, &pluginapi.DevicePluginOptions{GetPreferredAllocationAvailable: true})
	n.expect("on node 0", n.run(newPod("p", "app1"), 0), "b")
	pod := newPod("q", "app2")
	want := []topology.Hint{{Nodes: topology.NewMask(1), Preferred: true}, {Nodes: topology.NewMask(0, 1)}}
	n.expect("hints for the container", n.ListHints(pod, &pod.Spec.Containers[0])[gpu], want)
	n.expect("hints for the pod", n.ListHints(newPod("q", "init2", "app1", "appother1"), nil)[gpu], want)
	n.expect("more than node 0 has", n.run(pod, 0), "ad")
}

func TestPodsThatStartTogetherGetOtherDevicesThoughThePluginPrefersOne(t *testing.T) {
	n := newNode(t, &pluginapi.DevicePluginOptions{GetPreferredAllocationAvailable: true})
	got := make([]string, 4)
	var wg sync.WaitGroup
	for i := range got {
		wg.Go(func() { got[i] = n.start(newPod(string(rune('p'+i)), "app1")) })
	}
	wg.Wait()
	slices.Sort(got)
	n.expect("devices", got, []string{"a", "b", "c", "d"})
}

func TestAPodWaitsForTheDevicesOfOneThatWasDeletedByForce(t *testing.T) {
	n := newNode(t, &pluginapi.DevicePluginOptions{})
	n.run(newPod("old", "app4"))
	n.gone.Store(types.UID("old"), true)
	pod := newPod("new", "app1")
	n.expect("while it runs", n.run(pod), "example.test/gpu: a deleted pod still holds the devices")
	n.Release("old")
	n.expect("when it has ended", n.start(pod), "a")
}

func TestPodsKeepTheirDevicesOverRestarts(t *testing.T) {
	n := newNode(t, &pluginapi.DevicePluginOptions{})
	old, next := newPod("old", "app2"), newPod("next", "app2")
	n.run(newPod("short", "app1"))
	n.expect("at first", n.run(old), "bc")
	n.Release("short")
	if err := n.restartKubelet(); err != nil {
		t.Fatal(err)
	}
	n.expect("a container restarts without the plugin", n.startContainers(old), "bc")
	n.expect("a sandbox waits for it", n.start(old), unregistered)
	n.expect("so does a new pod", n.run(next), unregistered)
	n.startPlugin()
	n.expect("the new pod", n.start(next), "ad")
	n.expect("the old one", n.start(old), "bc")
}

func TestNoPodGetsDevicesWhenTheRecordCannotBeRead(t *testing.T) {
	n := newNode(t, &pluginapi.DevicePluginOptions{})
	if err := os.WriteFile(filepath.Join(n.root, "devices.json"), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	err := n.restartKubelet()
	if err == nil {
		t.Fatal("Load has not noticed")
	}
	n.expect("a pod that asks for some", n.run(newPod("p", "app1")), err.Error())
	n.expect("another", n.run(&corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "app"}}}}), "")
}

func TestUnhealthyDevicesAreShownAndNotGivenAway(t *testing.T) {
	n := newNode(t, &pluginapi.DevicePluginOptions{})
	pod := newPod("p", "app2")
	n.run(pod)
	st := &corev1.NodeStatus{Capacity: corev1.ResourceList{}, Allocatable: corev1.ResourceList{}}
	describe := func() (out []any) {
		n.SetCapacity(st)
		for _, r := range n.DescribeHealth("p", "app2")[0].Resources {
			out = append(out, string(r.ResourceID)+" "+string(r.Health))
		}
		return append(out, st.Capacity.Name(gpu, "").Value(), st.Allocatable.Name(gpu, "").Value())
	}
	n.gpus.broken <- "a"
	n.waitForHealthy(3)
	n.expect("with one broken", describe(), []any{"a Unhealthy", "b Healthy", int64(4), int64(3)})
	n.expect("its next sandbox", n.start(pod), "bc")
	n.stopPlugin()
	n.waitForHealthy(0)
	n.expect("without the plugin", describe(), []any{"b Unknown", "c Unknown", int64(4), int64(0)})
}

func TestAPluginThatAsksForItHearsOfEachStart(t *testing.T) {
	n := newNode(t, &pluginapi.DevicePluginOptions{PreStartRequired: true})
	pod := newPod("p", "app2")
	n.run(pod)
	n.startContainers(pod)
	n.expect("calls", len(n.gpus.started), 2)
	n.expect("devices", <-n.gpus.started, "ab")
	if err := n.restartKubelet(); err != nil {
		t.Fatal(err)
	}
	n.expect("without the plugin", n.startContainers(pod), unregistered)
}

func TestResourcesOfClaimsAreNotThePlugins(t *testing.T) {
	n := newNode(t, &pluginapi.DevicePluginOptions{})
	pod := newPod("p", "app1", "app2")
	pod.Status.ExtendedResourceClaimStatus = &corev1.PodExtendedResourceClaimStatus{
		RequestMappings: []corev1.ContainerExtendedResourceRequest{{ContainerName: "app1", ResourceName: gpu}},
	}
	n.expect("devices", n.run(pod), " ab")
}

func TestBadRegistrationsAreRefused(t *testing.T) {
	n := newNode(t, &pluginapi.DevicePluginOptions{})
	for name, version := range map[string]string{gpu: "v1alpha", "cpu": pluginapi.Version, "kubernetes.io/gpu": pluginapi.Version} {
		if n.register(&pluginapi.RegisterRequest{Version: version, Endpoint: "gpu.sock", ResourceName: name}) == nil {
			t.Errorf("%s has registered with %s", name, version)
		}
	}
}
