// Command shareddisk is the node side of a CSI driver whose volumes are folders that all peers of
// a lab see: the lab's network storage. A volume's handle is its folder's name.
//
// Its invariant: it keeps no node from a volume. So whatever keeps a pod from running twice is
// the mesh's doing.
//
//	shareddisk NODE FOLDER SOCKET
package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

const driverName = "shareddisk.skein.dev"

func main() {
	if len(os.Args) != 4 {
		fmt.Fprintln(os.Stderr, "usage: shareddisk NODE FOLDER SOCKET")
		os.Exit(2)
	}
	err := serveDriver(context.Background(), &driver{node: os.Args[1], dir: os.Args[2], socket: os.Args[3]})
	fmt.Fprintln(os.Stderr, "shareddisk:", err)
	os.Exit(1)
}

// driver answers the kubelet at one socket in its plugin registry, as plugin and as registrar.
type driver struct {
	csi.UnimplementedNodeServer
	registration.UnimplementedRegistrationServer

	node, dir, socket string
}

// serveDriver returns only when it has failed.
func serveDriver(ctx context.Context, d *driver) error {
	if err := os.Remove(d.socket); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove old socket: %w", err)
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "unix", d.socket)
	if err != nil {
		return fmt.Errorf("listen: %w", err)
	}
	s := grpc.NewServer()
	csi.RegisterNodeServer(s, d)
	registration.RegisterRegistrationServer(s, d)
	return s.Serve(l)
}

func (d *driver) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: driverName, Endpoint: d.socket, SupportedVersions: []string{"1.0.0"}}, nil
}

func (*driver) NotifyRegistrationStatus(context.Context, *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	return &registration.RegistrationStatusResponse{}, nil
}

func (d *driver) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: d.node}, nil
}

func (*driver) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	return &csi.NodeGetCapabilitiesResponse{}, nil
}

func (d *driver) NodePublishVolume(_ context.Context, req *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	if err := errors.Join(unmountTarget(req.GetTargetPath()), os.MkdirAll(req.GetTargetPath(), 0o755)); err != nil { // the call may be a repetition
		return nil, err
	}
	return &csi.NodePublishVolumeResponse{}, unix.Mount(filepath.Join(d.dir, req.GetVolumeId()), req.GetTargetPath(), "", unix.MS_BIND, "")
}

func (*driver) NodeUnpublishVolume(_ context.Context, req *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	if err := unmountTarget(req.GetTargetPath()); err != nil {
		return nil, err
	}
	if err := os.Remove(req.GetTargetPath()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return &csi.NodeUnpublishVolumeResponse{}, nil
}

// unmountTarget unmounts path if it is mounted.
func unmountTarget(path string) error {
	if err := unix.Unmount(path, 0); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("unmount %s: %w", path, err)
	}
	return nil
}
