package kubelet_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"
	podresources "k8s.io/kubelet/pkg/apis/podresources/v1"
	oldpodresources "k8s.io/kubelet/pkg/apis/podresources/v1alpha1"
	podsapi "k8s.io/kubelet/pkg/apis/pods/v1alpha1"

	"skein.dev/skein/kubelet/plugin"
)

const dongle = "example.test/dongle"

// donglePlugin has one device, and wants all that a plugin can want for it.
type donglePlugin struct {
	pluginapi.UnimplementedDevicePluginServer
}

func (donglePlugin) GetDevicePluginOptions(context.Context, *pluginapi.Empty) (*pluginapi.DevicePluginOptions, error) {
	return &pluginapi.DevicePluginOptions{}, nil
}

func (donglePlugin) ListAndWatch(_ *pluginapi.Empty, stream pluginapi.DevicePlugin_ListAndWatchServer) error {
	err := stream.Send(&pluginapi.ListAndWatchResponse{Devices: []*pluginapi.Device{{ID: "d0", Health: pluginapi.Healthy}}})
	<-stream.Context().Done()
	return err
}

func (donglePlugin) Allocate(context.Context, *pluginapi.AllocateRequest) (*pluginapi.AllocateResponse, error) {
	return &pluginapi.AllocateResponse{ContainerResponses: []*pluginapi.ContainerAllocateResponse{{
		Envs:        map[string]string{"DONGLE": "d0", "OWN": "the plugin's"},
		Mounts:      []*pluginapi.Mount{{HostPath: "/opt/dongle", ContainerPath: "/lib/dongle", ReadOnly: true}},
		Devices:     []*pluginapi.DeviceSpec{{HostPath: "/dev/dongle0", ContainerPath: "/dev/dongle", Permissions: "rw"}},
		Annotations: map[string]string{dongle: "d0"},
		CdiDevices:  []*pluginapi.CDIDevice{{Name: dongle + "=d0"}},
	}}}, nil
}

// dial connects to a socket of the kubelet, once it is there.
func (n *node) dial(socket string) *grpc.ClientConn {
	n.Helper()
	path := filepath.Join(n.dir, "kubelet", socket)
	for _, err := os.Stat(path); err != nil; _, err = os.Stat(path) {
		time.Sleep(10 * time.Millisecond)
	}
	conn, err := plugin.Dial(path)
	if err != nil {
		n.Fatal(err)
	}
	n.Cleanup(func() { _ = conn.Close() })
	return conn
}

// startDongles returns when the node shows the plugin's device.
func (n *node) startDongles() {
	n.Helper()
	kubelet := pluginapi.NewRegistrationClient(n.dial("device-plugins/kubelet.sock"))
	var wg sync.WaitGroup
	n.Cleanup(wg.Wait)
	wg.Go(func() {
		_ = plugin.Serve(n.Context(), filepath.Join(n.dir, "kubelet", "device-plugins", "d"), func(s grpc.ServiceRegistrar) {
			pluginapi.RegisterDevicePluginServer(s, donglePlugin{})
		})
	})
	req := &pluginapi.RegisterRequest{Version: pluginapi.Version, Endpoint: "d", ResourceName: dongle}
	if _, err := kubelet.Register(n.Context(), req, grpc.WaitForReady(true)); err != nil {
		n.Fatal(err)
	}
	for end := time.Now().Add(30 * time.Second); n.readyNode().Status.Allocatable.Name(dongle, "").Value() != 1; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			n.Fatal("the node does not show the device")
		}
	}
}

func wantDongle(p *corev1.Pod) {
	one := corev1.ResourceList{dongle: resource.MustParse("1")}
	p.Spec.Containers[0].Resources = corev1.ResourceRequirements{Requests: one, Limits: one}
	p.Spec.Containers[0].Env = []corev1.EnvVar{{Name: "OWN", Value: "the pod's"}}
}

// The names of these tests are in the paths of sockets, and so are short.

func TestAPodHasItsDevice(t *testing.T) {
	n := newNode(t)
	n.startDongles()
	n.create(pod("a", wantDongle))
	n.eventually("a", "running", running)
	c := n.runtime.Config("app")
	env := map[string]string{}
	for _, e := range c.Envs {
		env[e.Key] = string(e.Value)
	}
	m := c.Mounts[len(c.Mounts)-1]
	got := fmt.Sprintln(env["DONGLE"], env["OWN"], m.HostPath, m.Readonly, c.Devices[0].HostPath, c.Annotations[dongle], c.CDIDevices[0].Name)
	if want := "d0 the pod's /opt/dongle true /dev/dongle0 d0 example.test/dongle=d0\n"; got != want {
		t.Errorf("the container has %q, want %q", got, want)
	}
	agent := n.dial("pod-resources/kubelet.sock")
	all, err := podresources.NewPodResourcesListerClient(agent).GetAllocatableResources(t.Context(), &podresources.AllocatableResourcesRequest{})
	if err != nil || len(all.Devices) != 1 {
		t.Errorf("allocatable: %v, %v", all, err)
	}
	one, err := podresources.NewPodResourcesListerClient(agent).Get(t.Context(), &podresources.GetPodResourcesRequest{PodNamespace: "default", PodName: "a"})
	if err != nil || one.PodResources.Containers[0].Devices[0].DeviceIds[0] != "d0" {
		t.Errorf("the pod's resources: %v, %v", one, err)
	}
	old, err := oldpodresources.NewPodResourcesListerClient(agent).List(t.Context(), &oldpodresources.ListPodResourcesRequest{})
	if err != nil || old.PodResources[0].Containers[0].Devices[0].ResourceName != dongle {
		t.Errorf("in v1alpha1: %v, %v", old, err)
	}
}

func TestADeviceIsPassedOn(t *testing.T) {
	n := newNode(t)
	n.startDongles()
	n.create(pod("a", func(p *corev1.Pod) { wantDongle(p); p.Spec.RestartPolicy = corev1.RestartPolicyNever }))
	n.eventually("a", "running", running)
	failed := func(p *corev1.Pod) bool { return p != nil && p.Status.Phase == corev1.PodFailed }
	n.create(pod("b", wantDongle))
	if p := n.eventually("b", "rejected", failed); p.Status.Reason != "UnexpectedAdmissionError" {
		t.Errorf("a pod for which none is left: %+v", p.Status)
	}
	if err := n.runtime.Crash("app", 1); err != nil {
		t.Fatal(err)
	}
	if st := n.eventually("a", "failed", failed).Status.ContainerStatuses[0].AllocatedResourcesStatus; len(st) != 1 || st[0].Resources[0].Health != "Healthy" {
		t.Errorf("the last word on its device: %+v", st)
	}
	n.create(pod("c", func(p *corev1.Pod) { wantDongle(p); p.Spec.Containers[0].Command = []string{"stubborn"} }))
	n.eventually("c", "running", running)
	n.remove("c", 1)
	if err := n.client.CoreV1().Pods("default").Delete(t.Context(), "c", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	n.create(pod("d", func(p *corev1.Pod) { wantDongle(p); p.Spec.Containers[0].Name = "next" }))
	n.eventually("d", "running", running)
	if got := n.runtime.Containers(); len(got) != 1 {
		t.Errorf("it runs beside the pod that was deleted by force: %v", got)
	}
}

func TestAgentsWatchPods(t *testing.T) {
	n := newNode(t)
	n.create(pod("a", nil))
	n.eventually("a", "running", running)
	client := podsapi.NewPodsClient(n.dial("pods-api/pods-api.sock"))
	stream, err := client.WatchPods(t.Context(), &podsapi.WatchPodsRequest{}, grpc.WaitForReady(true))
	if err != nil {
		t.Fatal(err)
	}
	next := func() string {
		e, err := stream.Recv()
		var p corev1.Pod
		if err != nil || p.Unmarshal(e.Pod) != nil {
			t.Fatal(e, err)
		}
		return fmt.Sprintf("%v %s %t", e.Type, p.Name, ready(&p))
	}
	if got := next() + ", " + next(); got != "ADDED a true, INITIAL_SYNC_COMPLETE  false" {
		t.Errorf("at first: %s", got)
	}
	n.create(pod("b", nil))
	for next() != "MODIFIED b true" {
	}
	n.remove("a", 1)
	for next() != "DELETED a false" {
	}
	if list, err := client.ListPods(t.Context(), &podsapi.ListPodsRequest{}); err != nil || len(list.Pods) != 1 {
		t.Errorf("list: %v, %v", list, err)
	}
	if _, err := client.GetPod(t.Context(), &podsapi.GetPodRequest{PodUID: "uid-b"}); err != nil {
		t.Error(err)
	}
}
