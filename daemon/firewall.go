package daemon

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/firewall"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/host/preflight"
	"skein.dev/skein/network"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/proxy"
)

// hostFirewall connects the keeper of the machine's firewall with the parts that know what must pass.
type hostFirewall struct {
	*firewall.Keeper

	node     nodeConfig
	network  *network.Network
	status   atomic.Pointer[firewall.Status] // the last that was reported
	reported chan struct{}                   // capacity 1
}

func newHostFirewall(n nodeConfig, pods *network.Network, datapath network.Datapath) *hostFirewall {
	f := &hostFirewall{node: n, network: pods, reported: make(chan struct{}, 1)}
	listens := datapath.Proxy == network.ProxyUserspace
	f.Keeper = firewall.New(firewall.Config{
		Addresses: n.Addresses, Pods: n.ClusterCIDRs, Services: n.ServiceCIDRs, DNS: n.record.Settings.DNSAddresses(), DNSClients: n.DNSClients,
		Ports: config.ListReserved(n.Config).Ports, Cluster: f.describeCluster, Untranslated: listens || n.ProxyMode == network.ProxyIPVS, Listens: listens,
		Disabled: !n.ManageFirewall, Log: n.log.With("component", "firewall"),
		Report: func(s firewall.Status) {
			f.status.Store(&s)
			select {
			case f.reported <- struct{}{}:
			default:
			}
		},
	})
	return f
}

// describeCluster includes the peers that are saved on disk: after a reboot they have to get in
// before the store can say who is a member.
func (f *hostFirewall) describeCluster() firewall.Cluster {
	n := f.node
	c := firewall.Cluster{Members: n.listSeedAddresses(), OtherCNI: f.network.HasYielded()}
	for _, p := range n.view.Peers() {
		c.Members = append(c.Members, p.Addresses...)
	}
	for _, p := range n.feed.Peers() {
		c.Members = append(c.Members, p.Addresses...)
	}
	if n.ingress != nil && n.ingress.ports.bound.Load() {
		for _, port := range n.ingress.OpenPorts() {
			c.Public = append(c.Public, lb.Port{Protocol: lb.TCP, Number: port})
		}
	}
	return c
}

// keepOpen keeps the firewall open for the cluster, and the Node's condition up to date.
func (f *hostFirewall) keepOpen(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var helpers sync.WaitGroup
	defer helpers.Wait()
	defer cancel()
	var ports <-chan struct{}
	if in := f.node.ingress; in != nil {
		ports = in.ports.changed
	}
	helpers.Go(func() {
		for ctx.Err() == nil {
			view, feed := f.node.view.Changed(), f.node.feed.Changed()
			f.Wake()
			select {
			case <-ctx.Done():
			case <-view:
			case <-feed:
			case <-ports:
			}
		}
	})
	helpers.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-f.reported:
				parts.Retry(ctx, f.node.log, "write the firewall's condition", f.writeCondition)
			}
		}
	})
	return f.Run(ctx)
}

// writeCondition writes no condition for a machine that has never had a firewall.
func (f *hostFirewall) writeCondition(ctx context.Context) error {
	n := f.node
	own, err := n.informers.Core().V1().Nodes().Lister().Get(string(n.record.Name))
	if err != nil {
		return fmt.Errorf("read own node: %w", err)
	}
	s, now := *f.status.Load(), metav1.NewTime(time.Now())
	want := corev1.NodeCondition{
		Type: status.HostFirewall, Status: corev1.ConditionTrue, Reason: "Managed", Message: preflight.AdviseFirewall(config.ForPreflight(n.Config), s.Firewall),
		LastHeartbeatTime: now, LastTransitionTime: now,
	}
	switch {
	case s.Err != nil:
		want.Reason = status.FirewallNotConfigured
		want.Message = strings.Join(append([]string{"Skein cannot configure the firewall: " + parts.FirstLine(s.Err)}, hint.Of(s.Err)...), "; ")
	case !s.Firewall.Found():
		want.Status, want.Reason, want.Message = corev1.ConditionFalse, "NoFirewall", "no firewall drops packets by default"
	case !n.ManageFirewall:
		want.Reason = "NotManaged"
	case want.Message == "":
		want.Status, want.Message = corev1.ConditionFalse, "the firewall does not filter incoming connections"
	}
	if showsAlready(own.Status.Conditions, []corev1.NodeCondition{want}) {
		return nil
	}
	patch, err := json.Marshal(map[string]any{"status": map[string]any{"conditions": []corev1.NodeCondition{want}}})
	if err != nil {
		return fmt.Errorf("encode condition: %w", err)
	}
	if _, err := n.client.CoreV1().Nodes().PatchStatus(ctx, own.Name, patch); err != nil {
		return fmt.Errorf("write condition of own node: %w", err)
	}
	return nil
}

// observedBackend tells the firewall of the Services that the proxy writes.
type observedBackend struct {
	proxy.Backend

	firewall *firewall.Keeper
}

func (b observedBackend) Apply(ctx context.Context, ch lb.Change) error {
	err := b.Backend.Apply(ctx, ch)
	b.firewall.Observe(ch, err)
	return err
}
