// Package csi is the kubelet's end of the container storage interface: it
// registers drivers that run on the node and has them mount volumes for pods.
//
// Its invariant: what a driver is asked to do is on record in the pod's
// directory first, so a kubelet that starts anew can have all of it undone.
package csi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	authv1 "k8s.io/api/authentication/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/keymutex"

	"skein.dev/skein/kubelet/plugin"
)

// callTimeout bounds one call of a driver; it is upstream's.
const callTimeout = 2 * time.Minute

// Config of [Plugins]. Fields without a default are required.
type Config struct {
	NodeName string
	// RootDir is the kubelet's directory.
	RootDir string
	// PodsDir has a directory for each pod, by its UID.
	PodsDir string
	// Client acts as the node.
	Client kubernetes.Interface
	// Token returns a token of a service account for a pod.
	Token func(ctx context.Context, namespace, account string, req *authv1.TokenRequest) (*authv1.TokenRequest, error)
	// Registered is called after a driver has registered, because volumes may
	// be waiting for it. It must not block.
	Registered func()
	// InUseChanged is called when [Plugins.InUse] may have changed. It must not
	// block.
	InUseChanged func()
	Log          *slog.Logger
}

// Plugins manages the CSI drivers on the node. Its methods may be called
// concurrently.
type Plugins struct {
	cfg Config
	// volumes has a lock for each volume. Unmounting it for one pod must not
	// remove what another pod is just being given.
	volumes keymutex.KeyMutex
	// unmountedTargets has the paths at which drivers have published a volume without mounting
	// anything. Of all others the kernel knows whether they are published.
	unmountedTargets           sync.Map
	unstaging, limits, pruning chore
	// nodeInfoMu keeps a driver that is being added from being pruned from the CSINode.
	nodeInfoMu sync.Mutex

	mu      sync.Mutex // guards the fields below
	drivers []*driver  // in the order of their registration
}

// driver is a registered driver with its connection.
type driver struct {
	name         string
	conn         *grpc.ClientConn
	node         csi.NodeClient
	info         *csi.NodeGetInfoResponse
	limitReadAt  time.Time // belongs to refreshLimits
	capabilities map[csi.NodeServiceCapability_RPC_Type]bool
}

// New checks the configuration.
func New(cfg Config) (*Plugins, error) {
	if cfg.NodeName == "" || cfg.RootDir == "" || cfg.PodsDir == "" || cfg.Client == nil || cfg.Token == nil {
		return nil, errors.New("csi: node, directories, client and tokens are required")
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Registered == nil {
		cfg.Registered = func() {}
	}
	if cfg.InUseChanged == nil {
		cfg.InUseChanged = func() {}
	}
	return &Plugins{cfg: cfg, volumes: keymutex.NewHashed(1024), unstaging: newChore(), limits: newChore(), pruning: newChore()}, nil
}

// findDriver returns a registered driver, the newest of that name.
func (p *Plugins) findDriver(name string) (*driver, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range slices.Backward(p.drivers) {
		if d.name == name {
			return d, nil
		}
	}
	return nil, fmt.Errorf("driver name %s not found in the list of registered CSI drivers", name)
}

// dialDriver connects to a driver and reads its node information and
// capabilities.
func dialDriver(ctx context.Context, name, endpoint string) (*driver, error) {
	conn, err := plugin.Dial(endpoint)
	if err != nil {
		return nil, err
	}
	d := &driver{name: name, conn: conn, node: csi.NewNodeClient(conn), capabilities: map[csi.NodeServiceCapability_RPC_Type]bool{}}
	if d.info, err = d.node.NodeGetInfo(ctx, &csi.NodeGetInfoRequest{}); err != nil {
		return nil, errors.Join(fmt.Errorf("get node info from driver %s: %w", name, err), conn.Close())
	}
	all, err := d.node.NodeGetCapabilities(ctx, &csi.NodeGetCapabilitiesRequest{})
	if err != nil && status.Code(err) != codes.Unimplemented {
		return nil, errors.Join(fmt.Errorf("get the capabilities of driver %s: %w", name, err), conn.Close())
	}
	for _, c := range all.GetCapabilities() {
		d.capabilities[c.GetRpc().GetType()] = true
	}
	return d, nil
}

// podDir returns the directory of the pod's CSI volumes.
func (p *Plugins) podDir(uid types.UID) string {
	return filepath.Join(p.cfg.PodsDir, string(uid), "volumes", "kubernetes.io~csi")
}
