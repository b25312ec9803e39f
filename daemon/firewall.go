package daemon

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/status"
	"skein.dev/skein/ingress"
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

	node     *node
	status   atomic.Pointer[firewall.Status] // the last that was reported
	reported chan struct{}                   // capacity 1
	// ingressBound says that the last attempt to open a port for Ingresses has succeeded. They count
	// as open during an attempt too, when they may be another program's.
	ingressBound atomic.Bool
}

func newHostFirewall(n *node) *hostFirewall {
	f := &hostFirewall{node: n, reported: make(chan struct{}, 1)}
	listens := n.datapath.Proxy == network.ProxyUserspace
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
	c := firewall.Cluster{Members: n.listSeedAddresses(), OtherCNI: n.network.HasYielded()}
	for _, p := range n.view.Peers() {
		c.Members = append(c.Members, p.Addresses...)
	}
	for _, p := range n.feed.Peers() {
		c.Members = append(c.Members, p.Addresses...)
	}
	if n.ingress != nil && f.ingressBound.Load() {
		for _, port := range n.ingress.OpenPorts() {
			c.Public = append(c.Public, lb.Port{Protocol: lb.TCP, Number: port})
		}
	}
	return c
}

// run keeps the firewall open for the cluster, and the Node's condition up to date.
func (f *hostFirewall) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var helpers sync.WaitGroup
	defer helpers.Wait()
	defer cancel()
	helpers.Go(func() {
		for ctx.Err() == nil {
			view, feed := f.node.view.Changed(), f.node.feed.Changed()
			f.Wake()
			select {
			case <-ctx.Done():
			case <-view:
			case <-feed:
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

// listenForIngress opens a TCP port for Ingresses or Gateways, and has the firewall follow at once.
func (f *hostFirewall) listenForIngress(ctx context.Context, port int) (net.Listener, error) {
	defer f.Wake()
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", fmt.Sprintf(":%d", port))
	if port == ingress.HTTPPort || port == ingress.HTTPSPort {
		f.ingressBound.Store(err == nil)
	}
	return l, err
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
