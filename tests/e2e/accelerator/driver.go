package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"google.golang.org/grpc"
	resourcev1 "k8s.io/api/resource/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	resourceclient "k8s.io/client-go/kubernetes/typed/resource/v1"
	"k8s.io/client-go/rest"
	drav1 "k8s.io/kubelet/pkg/apis/dra/v1"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

const driverName = "accelerator.example.test"

// cdiSpec describes a claim's device to the runtime. Its arguments are the claim's UID, the
// device's file and its name.
const cdiSpec = `{"cdiVersion": "0.5.0", "kind": "example.test/accelerator", "devices": [{"name": %q,
  "containerEdits": {"mounts": [{"hostPath": %q, "containerPath": "/accelerators/%s", "options": ["bind"]}]}}]}`

// driver prepares claims of one device each, by a file below /var/run/cdi.
type driver struct {
	drav1.UnimplementedDRAPluginServer
	registration.UnimplementedRegistrationServer
	machine

	client resourceclient.ResourceV1Interface
}

// runDriver publishes the devices and serves the kubelet.
func runDriver(ctx context.Context, m machine) error {
	cfg, err := rest.InClusterConfig()
	if err != nil {
		return err
	}
	d := &driver{machine: m}
	if d.client, err = resourceclient.NewForConfig(cfg); err != nil {
		return err
	}
	if err := d.publishDevices(ctx); err != nil {
		return err
	}
	s := grpc.NewServer()
	drav1.RegisterDRAPluginServer(s, d)
	registration.RegisterRegistrationServer(s, d)
	if err := startServer(ctx, "/var/lib/kubelet/plugins_registry/accelerator.sock", s); err != nil {
		return err
	}
	select {}
}

func (d *driver) publishDevices(ctx context.Context) error {
	names, err := d.makeDevices("claimed")
	if err != nil {
		return err
	}
	slice := &resourcev1.ResourceSlice{ObjectMeta: metav1.ObjectMeta{Name: "accelerators-" + d.node}, Spec: resourcev1.ResourceSliceSpec{
		Driver: driverName, NodeName: &d.node, Pool: resourcev1.ResourcePool{Name: d.node, ResourceSliceCount: 1},
	}}
	for _, name := range names {
		slice.Spec.Devices = append(slice.Spec.Devices, resourcev1.Device{Name: name})
	}
	if _, err := d.client.ResourceSlices().Create(ctx, slice, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("publish devices: %w", err)
	}
	return nil
}

func (*driver) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.DRAPlugin, Name: driverName, SupportedVersions: []string{drav1.DRAPluginService}}, nil
}

func specPath(c *drav1.Claim) string { return "/var/run/cdi/" + c.Uid + ".json" }

func (d *driver) NodePrepareResources(ctx context.Context, req *drav1.NodePrepareResourcesRequest) (*drav1.NodePrepareResourcesResponse, error) {
	out := &drav1.NodePrepareResourcesResponse{Claims: map[string]*drav1.NodePrepareResourceResponse{}}
	for _, c := range req.Claims {
		claim, err := d.client.ResourceClaims(c.Namespace).Get(ctx, c.Name, metav1.GetOptions{})
		if err != nil {
			return nil, err
		}
		if claim.Status.Allocation == nil {
			return nil, fmt.Errorf("claim %s has no device", c.Name)
		}
		name := claim.Status.Allocation.Devices.Results[0].Device
		if err := os.WriteFile(specPath(c), fmt.Appendf(nil, cdiSpec, c.Uid, filepath.Join(d.dir, name), name), 0o600); err != nil {
			return nil, err
		}
		out.Claims[c.Uid] = &drav1.NodePrepareResourceResponse{Devices: []*drav1.Device{
			{PoolName: d.node, DeviceName: name, CdiDeviceIds: []string{"example.test/accelerator=" + c.Uid}},
		}}
	}
	return out, nil
}

func (*driver) NodeUnprepareResources(_ context.Context, req *drav1.NodeUnprepareResourcesRequest) (*drav1.NodeUnprepareResourcesResponse, error) {
	out := &drav1.NodeUnprepareResourcesResponse{Claims: map[string]*drav1.NodeUnprepareResourceResponse{}}
	for _, c := range req.Claims {
		if err := os.RemoveAll(specPath(c)); err != nil {
			return nil, err
		}
		out.Claims[c.Uid] = &drav1.NodeUnprepareResourceResponse{}
	}
	return out, nil
}
