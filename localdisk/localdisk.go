// Package localdisk gives pods volumes on their machine's own disk: a CSI
// driver whose volumes are files with a file system of their own, each on a
// loop device.
//
// Its invariant: the disk can hold all that volumes may write. No volume grows past
// its size. A reserved one has all of that from the start, and a thin one accepts
// no more than its allowance of what the disk has left.
package localdisk

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
	"k8s.io/mount-utils"
	"k8s.io/utils/exec"
)

const (
	// DriverName is the name in CSIDriver, CSINode, StorageClass and volumes.
	DriverName = "local.skein.dev"
	// TopologyKey is the node label whose value is the node that has a volume.
	TopologyKey = "local.skein.dev/node"
	// ClassName is the storage class that a new cluster has.
	ClassName = "skein-local"
)

// Config of a [Driver]. Fields without a default are required.
type Config struct {
	// NodeID is the node's name in the cluster.
	NodeID string
	// Dir holds a directory for each volume. It must be there: while it is missing its
	// disk may not be mounted.
	Dir string
	// VolumeGroup is the LVM volume group in which new volumes are made; without it they
	// are files in Dir.
	VolumeGroup string
	// KubeletDir is the kubelet's root directory; the driver's socket and its
	// registration are below it.
	KubeletDir string
	// KeepFree returns how many bytes of a disk of that capacity volumes leave alone; nil
	// means none. Full volumes must not have the node evict pods.
	KeepFree func(capacity int64) int64
	// Version is what the driver says of itself.
	Version string
	Log     *slog.Logger
}

// Driver serves the three services of CSI for this machine. Its volumes stay
// where they are when it ends.
type Driver struct {
	csi.UnimplementedIdentityServer
	csi.UnimplementedControllerServer
	csi.UnimplementedNodeServer
	registration.UnimplementedRegistrationServer

	cfg                Config
	mounter            *mount.SafeFormatAndMount
	volumes, snapshots imageDir
	thin               thinMounts
	// tidy puts in order what an earlier process has left, once.
	tidy func()

	space      sync.Mutex // held while free space is looked at and taken; guards the fields below
	groupFree  int64      // of the volume group
	groupAsked time.Time  // when LVM said so; zero: not since volumes have changed
	kept       int64      // bytes of the disk that thin volumes leave free
	keptAsked  time.Time  // when that was computed

	mu   sync.Mutex // guards the fields below
	busy map[string]bool
}

// New checks the configuration.
func New(cfg Config) (*Driver, error) {
	if cfg.NodeID == "" || cfg.Dir == "" || cfg.KubeletDir == "" {
		return nil, errors.New("localdisk: node, directory and the kubelet's directory are required")
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	d := &Driver{
		cfg: cfg, volumes: imageDir(cfg.Dir), snapshots: imageDir(filepath.Join(cfg.Dir, snapshotsDir)), busy: map[string]bool{},
		mounter: &mount.SafeFormatAndMount{Interface: mount.NewWithoutSystemd(""), Exec: exec.New()},
		thin:    thinMounts{added: make(chan struct{}, 1), byID: map[string]*thinMount{}},
	}
	d.tidy = sync.OnceFunc(func() {
		if err := errors.Join(ThawAll(cfg.Dir), d.volumes.sweepUnfinished(), d.snapshots.sweepUnfinished(), d.thin.adoptMounts(d.volumes)); err != nil {
			cfg.Log.Warn("cannot fully clean up the volumes after the previous process", "err", err)
		}
	})
	return d, nil
}

// prepareDir is called before anything is made or deleted. It returns an error while the
// directory of the volumes is away: they must not be taken for deleted.
func (d *Driver) prepareDir() error {
	if _, err := os.Stat(d.cfg.Dir); err != nil {
		return status.Errorf(codes.Unavailable, "the volumes of node %s are unavailable (is their disk mounted?): %v", d.cfg.NodeID, err)
	}
	d.tidy()
	return nil
}

// Socket is the path at which the driver answers.
func (d *Driver) Socket() string {
	return filepath.Join(d.cfg.KubeletDir, "plugins", DriverName, "csi.sock")
}

// registrationSocket returns the path of the socket by which the kubelet finds the driver.
func (d *Driver) registrationSocket() string {
	return filepath.Join(d.cfg.KubeletDir, "plugins_registry", DriverName+"-reg.sock")
}

// Run serves the driver and registers it with the kubelet until ctx ends.
// Volumes that are in use stay mounted.
func (d *Driver) Run(ctx context.Context) error {
	if err := d.prepareDir(); err != nil {
		d.cfg.Log.WarnContext(ctx, "local volumes are unavailable for now", "err", err)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() { d.keepAllowances(ctx) })
	wg.Go(func() { d.keepTrimmed(ctx) })
	driver, registrar := grpc.NewServer(grpc.UnaryInterceptor(d.logFailures)), grpc.NewServer()
	csi.RegisterIdentityServer(driver, d)
	csi.RegisterControllerServer(driver, d)
	csi.RegisterNodeServer(driver, d)
	registration.RegisterRegistrationServer(registrar, d)
	// The driver first: the kubelet calls it as soon as it is registered.
	failed := make(chan error, 2)
	for _, s := range []struct {
		server *grpc.Server
		path   string
	}{{driver, d.Socket()}, {registrar, d.registrationSocket()}} {
		l, err := listenUnix(s.path)
		if err != nil {
			return err
		}
		defer s.server.Stop()
		go func() { failed <- s.server.Serve(l) }()
	}
	select {
	case <-ctx.Done():
		return nil
	case err := <-failed:
		return fmt.Errorf("serve volumes: %w", err)
	}
}

// listenUnix listens at path, where an earlier run may have left its socket.
func listenUnix(path string) (net.Listener, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return nil, fmt.Errorf("create socket directory: %w", err)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("remove old socket: %w", err)
	}
	l, err := net.Listen("unix", path) //nolint:noctx // binds at once
	if err != nil {
		return nil, fmt.Errorf("listen for the kubelet: %w", err)
	}
	return l, nil
}

// logFailures logs calls that fail for a reason of the machine's; all others
// are the caller's to tell.
func (d *Driver) logFailures(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	started := time.Now()
	resp, err := next(ctx, req)
	if status.Code(err) == codes.Internal {
		d.cfg.Log.WarnContext(ctx, "volume call failed", "method", info.FullMethod, "took", time.Since(started), "err", err)
	}
	return resp, err //nolint:wrapcheck // a status of ours
}

// lockVolume keeps other calls from the volume until unlock. CSI lets a driver
// refuse what comes while it works on the same volume; callers try again.
func (d *Driver) lockVolume(id string) (unlock func(), err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.busy[id] {
		return nil, status.Errorf(codes.Aborted, "an operation on volume %s is in progress", id)
	}
	d.busy[id] = true
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.busy, id)
	}, nil
}

// GetInfo implements the kubelet's plugin registration.
func (d *Driver) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{
		Type: registration.CSIPlugin, Name: DriverName, Endpoint: d.Socket(), SupportedVersions: []string{"1.0.0"},
	}, nil
}

// NotifyRegistrationStatus implements the kubelet's plugin registration.
func (d *Driver) NotifyRegistrationStatus(ctx context.Context, s *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	if !s.PluginRegistered {
		d.cfg.Log.WarnContext(ctx, "kubelet did not register the local volume driver", "err", s.Error)
	}
	return &registration.RegistrationStatusResponse{}, nil
}

// GetPluginInfo implements CSI.
func (d *Driver) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: DriverName, VendorVersion: d.cfg.Version}, nil
}

// GetPluginCapabilities implements CSI.
func (*Driver) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	service := func(t csi.PluginCapability_Service_Type) *csi.PluginCapability {
		return &csi.PluginCapability{Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: t}}}
	}
	return &csi.GetPluginCapabilitiesResponse{Capabilities: []*csi.PluginCapability{
		service(csi.PluginCapability_Service_CONTROLLER_SERVICE),
		service(csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS),
		service(csi.PluginCapability_Service_SNAPSHOT_ACCESSIBILITY_CONSTRAINTS),
		{Type: &csi.PluginCapability_VolumeExpansion_{VolumeExpansion: &csi.PluginCapability_VolumeExpansion{
			Type: csi.PluginCapability_VolumeExpansion_ONLINE,
		}}},
	}}, nil
}

// Probe implements CSI.
func (*Driver) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}
