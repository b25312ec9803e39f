package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	cloudprovider "k8s.io/cloud-provider"
	cloudapi "k8s.io/cloud-provider/api"

	"skein.dev/skein/internal/lib/statefile"
)

// ListenAsCloud opens the socket of a lab that was made as a cloud, in place of one that was left. For
// another lab it returns nil.
func ListenAsCloud(ctx context.Context, dir string) (net.Listener, error) {
	s, err := readState(dir)
	if err != nil || !s.Cloud {
		return nil, err
	}
	path := CloudSocket(dir)
	if err := os.RemoveAll(filepath.Dir(path)); err != nil {
		return nil, err
	}
	if err := os.Mkdir(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	return (&net.ListenConfig{}).Listen(ctx, "unix", path)
}

// CloudSocket returns the path of the socket at which the lab in dir is a cloud provider.
func CloudSocket(dir string) string { return filepath.Join(dir, "cloud", "socket") }

const providerIDPrefix = "lab://"

// Cloud is a lab as a cloud provider: its peers' machines are the instances, and the fabric has routes to
// their pods, and load balancers. It is safe for concurrent use.
type Cloud struct {
	dir  string
	work sync.WaitGroup // of load balancers

	mu        sync.Mutex // guards the fields below
	kept      cloudState
	listeners map[netip.AddrPort]net.Listener
}

var _ cloudprovider.Interface = (*Cloud)(nil)

// cloudState is kept in cloud.json: the forwarder, which serves the cloud, restarts when the lab grows.
type cloudState struct {
	Routes    map[string]cloudprovider.Route `json:"routes"`    // by destination
	Balancers map[string]balancer            `json:"balancers"` // by name
}

// OpenCloud returns the cloud of the lab in dir, whose load balancers work until Close.
func OpenCloud(ctx context.Context, dir string) (*Cloud, error) {
	c := &Cloud{dir: dir, listeners: map[netip.AddrPort]net.Listener{}}
	c.kept = cloudState{Routes: map[string]cloudprovider.Route{}, Balancers: map[string]balancer{}}
	if err := statefile.ReadIfExists(c.statePath(), &c.kept); err != nil {
		return nil, fmt.Errorf("read the lab's cloud: %w", err)
	}
	if err := c.syncListenersLocked(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Close stops the load balancers and ends their connections.
func (c *Cloud) Close() {
	c.mu.Lock()
	for _, l := range c.listeners {
		_ = l.Close()
	}
	c.mu.Unlock()
	c.work.Wait()
}

func (c *Cloud) statePath() string { return filepath.Join(c.dir, "cloud.json") }

func (c *Cloud) saveLocked() error {
	if err := statefile.Write(c.statePath(), c.kept, statefile.Unsynced); err != nil {
		return fmt.Errorf("write the lab's cloud: %w", err)
	}
	return nil
}

// Initialize implements cloudprovider.Interface.
func (c *Cloud) Initialize(cloudprovider.ControllerClientBuilder, <-chan struct{}) {}

// ProviderName implements cloudprovider.Interface.
func (c *Cloud) ProviderName() string { return "lab" }

// HasClusterID implements cloudprovider.Interface: a lab has one cluster.
func (c *Cloud) HasClusterID() bool { return true }

// Instances implements cloudprovider.Interface.
func (c *Cloud) Instances() (cloudprovider.Instances, bool) { return nil, false }

// Zones implements cloudprovider.Interface.
func (c *Cloud) Zones() (cloudprovider.Zones, bool) { return nil, false }

// Clusters implements cloudprovider.Interface.
func (c *Cloud) Clusters() (cloudprovider.Clusters, bool) { return nil, false }

// InstancesV2 implements cloudprovider.Interface.
func (c *Cloud) InstancesV2() (cloudprovider.InstancesV2, bool) { return c, true }

// Routes implements cloudprovider.Interface.
func (c *Cloud) Routes() (cloudprovider.Routes, bool) { return c, true }

// LoadBalancer implements cloudprovider.Interface.
func (c *Cloud) LoadBalancer() (cloudprovider.LoadBalancer, bool) { return c, true }

// findMachine returns the machine of a node: that of its provider ID, or while it has none that of its address.
func (c *Cloud) findMachine(node *corev1.Node) (Peer, error) {
	s, err := readState(c.dir)
	if err != nil {
		return Peer{}, err
	}
	address, _, _ := strings.Cut(node.Annotations[cloudapi.AnnotationAlphaProvidedIPAddr], ",")
	for _, p := range s.Peers {
		if id := node.Spec.ProviderID; id == providerIDPrefix+p.Name || id == "" && (address == p.Address.String() || node.Name == p.Name) {
			return p, nil
		}
	}
	return Peer{}, cloudprovider.InstanceNotFound
}

// InstanceExists implements cloudprovider.InstancesV2.
func (c *Cloud) InstanceExists(_ context.Context, node *corev1.Node) (bool, error) {
	_, err := c.findMachine(node)
	if errors.Is(err, cloudprovider.InstanceNotFound) {
		return false, nil
	}
	return err == nil, err
}

// InstanceShutdown implements cloudprovider.InstancesV2: a machine is off while it has no process.
func (c *Cloud) InstanceShutdown(_ context.Context, node *corev1.Node) (bool, error) {
	p, err := c.findMachine(node)
	if err != nil {
		return false, err
	}
	pids, err := listProcesses(p.Cgroup)
	return err == nil && len(pids) == 0, err
}

// InstanceMetadata implements cloudprovider.InstancesV2.
func (c *Cloud) InstanceMetadata(_ context.Context, node *corev1.Node) (*cloudprovider.InstanceMetadata, error) {
	p, err := c.findMachine(node)
	if err != nil {
		return nil, err
	}
	m := &cloudprovider.InstanceMetadata{ProviderID: providerIDPrefix + p.Name, InstanceType: "namespace", Region: "lab", Zone: cmp.Or(p.Settings["zone"], "lab-a")}
	for _, a := range p.machineAddresses(p.Address) {
		m.NodeAddresses = append(m.NodeAddresses, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: a.Addr().String()})
	}
	m.NodeAddresses = append(m.NodeAddresses, corev1.NodeAddress{Type: corev1.NodeInternalDNS, Address: p.Name + ".lab.internal"})
	return m, nil
}

// ListRoutes implements cloudprovider.Routes. It leaves out those that the kernel has lost, as in a reboot.
func (c *Cloud) ListRoutes(context.Context, string) (all []*cloudprovider.Route, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	err := withNetlink(namespacePath(c.dir, fabricNS), func(h *netlink.Handle, _ int) error {
		have, err := h.RouteList(nil, netlink.FAMILY_ALL)
		for _, to := range slices.Sorted(maps.Keys(c.kept.Routes)) {
			if slices.ContainsFunc(have, func(r netlink.Route) bool { return r.Dst.String() == to }) {
				all = append(all, new(c.kept.Routes[to]))
			}
		}
		return err
	})
	return all, err
}

// CreateRoute implements cloudprovider.Routes.
func (c *Cloud) CreateRoute(_ context.Context, _, name string, route *cloudprovider.Route) error {
	to, err := netip.ParsePrefix(route.DestinationCIDR)
	if err != nil {
		return err
	}
	via, ok := findInternalIP(route.TargetNodeAddresses, to.Addr().Is4())
	if !ok {
		return fmt.Errorf("node %s has no address in the family of %s", route.TargetNode, to)
	}
	kept := *route
	kept.Name, kept.EnableNodeAddresses = name, true // a machine that moves gets another route
	c.mu.Lock()
	defer c.mu.Unlock()
	return withNetlink(namespacePath(c.dir, fabricNS), func(h *netlink.Handle, _ int) error {
		if err := h.RouteReplace(&netlink.Route{Dst: ipNet(to), Gw: via.AsSlice()}); err != nil {
			return fmt.Errorf("add route to %s: %w", to, err)
		}
		c.kept.Routes[route.DestinationCIDR] = kept
		return c.saveLocked()
	})
}

// DeleteRoute implements cloudprovider.Routes.
func (c *Cloud) DeleteRoute(_ context.Context, _ string, route *cloudprovider.Route) error {
	to, err := netip.ParsePrefix(route.DestinationCIDR)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return withNetlink(namespacePath(c.dir, fabricNS), func(h *netlink.Handle, _ int) error {
		if err := h.RouteDel(&netlink.Route{Dst: ipNet(to)}); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("delete route to %s: %w", to, err)
		}
		delete(c.kept.Routes, route.DestinationCIDR)
		return c.saveLocked()
	})
}

// findInternalIP returns a node's first address of one family.
func findInternalIP(all []corev1.NodeAddress, is4 bool) (netip.Addr, bool) {
	for _, a := range all {
		if ip, err := netip.ParseAddr(a.Address); err == nil && a.Type == corev1.NodeInternalIP && ip.Is4() == is4 {
			return ip, true
		}
	}
	return netip.Addr{}, false
}
