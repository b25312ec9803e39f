// Command csidriver serves the CSI driver of Kubernetes' own storage tests at a socket. It
// takes the flags that those tests give to hostpathplugin, and stands in for that program.
//
// Its invariant: volumes are kept by upstream's package, in memory, here or in the test at the
// other end of -proxy-endpoint. What it gives to pods is a directory.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"k8s.io/kubernetes/test/e2e/storage/drivers/csi-test/mock/service"
)

func main() {
	c := service.Config{PermissiveTargetPath: true}
	flags := flag.NewFlagSet("csidriver", flag.ExitOnError)
	socket := flags.String("endpoint", "/csi/csi.sock", "where to serve")
	proxy := flags.String("proxy-endpoint", "", "tcp://ADDRESS: pass all calls on to a driver that connects there")
	node := flags.String("nodeid", "", "name of the node, to which volumes are tied; empty: to none")
	attach := flags.Bool("enable-attach", false, "volumes must be attached")
	flags.StringVar(&c.DriverName, "drivername", "mock.csi.k8s.io", "name of the driver, and its name for the node")
	flags.Bool("enable-topology", true, "has no effect")
	flags.BoolVar(&c.NodeExpansionRequired, "node-expand-required", true, "the node has a part in an expansion")
	flags.Int64Var(&c.AttachLimit, "attach-limit", 0, "how many volumes the node can have")
	for _, name := range []string{"statedir", "v", "maxvolumespernode", "check-volume-lifecycle", "enable-controller-modify-volume", "accepted-mutable-parameter-names"} {
		flags.String(name, "", "has no effect")
	}
	_ = flags.Parse(os.Args[1:]) // it exits
	c.DisableAttach, c.EnableTopology = !*attach, *node != ""
	if err := serveDriver(strings.TrimPrefix(*socket, "unix://"), strings.TrimPrefix(*proxy, "tcp://"), standIn{service.New(c), *node}); err != nil {
		fmt.Fprintln(os.Stderr, "csidriver:", err)
		os.Exit(1)
	}
}

func serveDriver(socket, proxy string, driver standIn) error {
	if err := os.Remove(socket); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove old socket: %w", err)
	}
	l, err := net.Listen("unix", socket)
	if err != nil {
		return fmt.Errorf("listen: %w", err)
	}
	if proxy != "" {
		return pairConns(l, proxy)
	}
	s := grpc.NewServer(grpc.UnaryInterceptor(logCall))
	csi.RegisterIdentityServer(s, driver)
	csi.RegisterControllerServer(s, driver)
	csi.RegisterNodeServer(s, driver)
	return s.Serve(l)
}

// standIn adds what upstream's package lacks: volumes of one node, inline ones, devices, and
// counts of inodes.
type standIn struct {
	service.Service

	node string
}

// tieToNode replaces the package's topology, which is the same on all nodes.
func (d standIn) tieToNode(all ...*csi.Topology) {
	for _, t := range all {
		if t != nil {
			t.Segments = map[string]string{"topology.hostpath.csi/node": d.node}
		}
	}
}

func (d standIn) NodeGetInfo(ctx context.Context, req *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	got, err := d.Service.NodeGetInfo(ctx, req)
	d.tieToNode(got.GetAccessibleTopology())
	return got, err
}

func (d standIn) CreateVolume(ctx context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	got, err := d.Service.CreateVolume(ctx, req)
	d.tieToNode(got.GetVolume().GetAccessibleTopology()...)
	return got, err
}

// isInline knows an inline volume by the name that kubelets give it.
func isInline(id string) bool { return strings.HasPrefix(id, "csi-") }

// anyDevice returns what the package wants to hear from an attacher. hostpathplugin does without,
// and one test has the kubelet mount what is not attached.
func anyDevice() map[string]string { return map[string]string{"device": "/dev/mock"} }

func (d standIn) NodeStageVolume(ctx context.Context, req *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	req.PublishContext = anyDevice()
	return d.Service.NodeStageVolume(ctx, req)
}

func (d standIn) NodePublishVolume(ctx context.Context, req *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	if isInline(req.VolumeId) {
		return &csi.NodePublishVolumeResponse{}, os.MkdirAll(req.TargetPath, 0o755)
	}
	req.PublishContext = anyDevice()
	got, err := d.Service.NodePublishVolume(ctx, req)
	if err == nil && req.VolumeCapability.GetBlock() != nil { // a device of the numbers for experiments, which nobody can open
		err = errors.Join(os.Remove(req.TargetPath), syscall.Mknod(req.TargetPath, syscall.S_IFBLK|0o600, 60<<8))
	}
	return got, err
}

func (d standIn) NodeUnpublishVolume(ctx context.Context, req *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	if isInline(req.VolumeId) {
		return &csi.NodeUnpublishVolumeResponse{}, os.RemoveAll(req.TargetPath)
	}
	return d.Service.NodeUnpublishVolume(ctx, req)
}

// NodeGetVolumeStats adds the inodes of the file system that has the directory.
func (d standIn) NodeGetVolumeStats(ctx context.Context, req *csi.NodeGetVolumeStatsRequest) (*csi.NodeGetVolumeStatsResponse, error) {
	var st syscall.Statfs_t
	got, err := d.Service.NodeGetVolumeStats(ctx, req)
	if err == nil && syscall.Statfs(req.VolumePath, &st) == nil {
		got.Usage = append(got.Usage, &csi.VolumeUsage{Unit: csi.VolumeUsage_INODES, Total: int64(st.Files), Available: int64(st.Ffree), Used: int64(st.Files - st.Ffree)})
	}
	return got, err
}

// logCall prints each call in the form that the tests read from the pod's log.
func logCall(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	reply, err := handle(ctx, req)
	s := status.Convert(err)
	line, _ := json.Marshal(map[string]any{"Method": info.FullMethod, "Request": req, "Error": s.Message(), "FullError": s.Proto()})
	fmt.Printf("gRPCCall: %s\n", line)
	return reply, err
}

// pairConns connects each client with the next connection that a driver makes to addr.
func pairConns(clients net.Listener, addr string) error {
	drivers, err := net.Listen("tcp", addr)
	if err != nil {
		return fmt.Errorf("listen: %w", err)
	}
	for {
		client, err := clients.Accept()
		if err != nil {
			return fmt.Errorf("accept client: %w", err)
		}
		driver, err := drivers.Accept()
		if err != nil {
			return fmt.Errorf("accept driver: %w", err)
		}
		go func() {
			var back sync.WaitGroup
			back.Go(func() { copyAndClose(client, driver) })
			copyAndClose(driver, client)
			back.Wait()
			_, _ = client.Close(), driver.Close()
		}()
	}
}

// copyAndClose passes on what comes from one side, and reads that to its end in any case: the
// test takes a reset for a failure of its port forwarding.
func copyAndClose(to, from net.Conn) {
	_, _ = io.Copy(to, from) // the two ends see for themselves what went wrong
	_ = to.(interface{ CloseWrite() error }).CloseWrite()
	_, _ = io.Copy(io.Discard, from)
}
