package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/status"
	"skein.dev/skein/api/store"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/proxy/announce"
)

// checkVIPFlag refuses a --vip that this machine could not answer for.
func (c *Config) checkVIPFlag() error {
	if c.VIP == "" {
		return nil
	}
	vip, err := setting.ParseVIP(c.VIP)
	if err == nil && vip.IsValid() {
		err = checkVIP(vip, slices.Concat(c.ClusterCIDRs, c.ServiceCIDRs), map[string][]netip.Addr{c.Name: c.Addresses})
	}
	if err != nil {
		return hint.Add(fmt.Errorf("vip %s: %w", c.VIP, err), "take an address of the machines' network that none has and no DHCP server gives out")
	}
	return nil
}

// checkVIP refuses a virtual address that is in one of the cluster's ranges, is a machine's, or is
// of a family that none has.
func checkVIP(vip netip.Addr, ranges []netip.Prefix, machines map[string][]netip.Addr) error {
	for _, r := range ranges {
		if r.Contains(vip) {
			return fmt.Errorf("it is in %s, the cluster's own range for pods or Services", r)
		}
	}
	reached := false
	for name, addresses := range machines {
		if slices.Contains(addresses, vip) {
			return fmt.Errorf("it is the address of %s", name)
		}
		reached = reached || hostaddr.FindOfFamily(addresses, vip).IsValid()
	}
	if !reached {
		return errors.New("no peer has an address of its family")
	}
	return nil
}

// checkVIPIsFree refuses a virtual address that is somebody's. The other way round it is
// admission's to refuse.
func (p *peer) checkVIPIsFree(ctx context.Context, vip netip.Addr) error {
	machines, ranges := map[string][]netip.Addr{}, slices.Concat(p.ClusterCIDRs, p.ServiceCIDRs)
	for _, one := range p.membership.listPeers() {
		machines[one.Name] = parseAddrs(one.Spec.Addresses)
	}
	more, err := p.client.NetworkingV1().ServiceCIDRs().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list the ranges of Services: %w", err)
	}
	for _, r := range more.Items {
		ranges = append(ranges, parseValidPrefixes(r.Spec.CIDRs)...)
	}
	if err := checkVIP(vip, ranges, machines); err != nil {
		return err
	}
	var pools v1alpha1.AddressPoolList
	raw, err := p.client.Discovery().RESTClient().Get().AbsPath("apis", v1alpha1.SchemeGroupVersion.String(), "addresspools").SetHeader("Accept", runtime.ContentTypeJSON).DoRaw(ctx)
	if err == nil {
		err = json.Unmarshal(raw, &pools)
	}
	if err != nil {
		return fmt.Errorf("list address pools: %w", err)
	}
	for i := range pools.Items {
		if pool, ok := addresspool.Find(addresspool.Read([]*v1alpha1.AddressPool{&pools.Items[i]}), vip); ok {
			return fmt.Errorf("it is of the address pool %s", pool.Name)
		}
	}
	services, err := p.client.CoreV1().Services(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list services: %w", err)
	}
	for i := range services.Items {
		if svc := &services.Items[i]; slices.Contains(addresspool.ExternalAddresses(svc), vip) {
			return fmt.Errorf("the Service %s/%s has it", svc.Namespace, svc.Name)
		}
	}
	return nil
}

// recordFirstVIP makes the first peer's --vip the mesh's setting, unless that was ever set.
func (p *peer) recordFirstVIP(ctx context.Context) error {
	key := setting.Key(setting.VIP)
	if p.VIP == "" || p.store.Local().Get(key) != nil {
		return nil
	}
	_, err := p.store.Propose(ctx, store.Txn{Compare: []store.Compare{{Key: key}}, Ops: []store.Op{{Key: key, Value: []byte(p.VIP)}}})
	return err
}

// followVIP has this peer ready to answer at the virtual address of the API, whichever that is,
// until ctx ends. Whether it does answer the announcer decides.
func (p *peer) followVIP(ctx context.Context) error {
	if p.waitForReplica(ctx) != nil {
		return nil // ctx has ended
	}
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	defer p.proxyVIP(netip.Addr{}) // while the daemon is away, programs of this machine must get to another
	changed := make(chan struct{}, 1)
	watching.Go(func() { p.signalChanges(ctx, setting.Key(setting.VIP), changed) })
	var retry <-chan time.Time // nil unless the certificate is out of date
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-retry:
		}
		vip := setting.FindVIP(p.store.Local())
		var err error
		if p.saveVIP(ctx, vip) || vip.IsValid() || retry != nil {
			err = p.certs.renewDue(ctx)
		}
		p.proxyVIP(vip)
		p.announcer.Wake()
		if err != nil && retry == nil { // to return it would close the address while the announcer answers for it
			p.log.ErrorContext(ctx, "cannot renew the API's certificate for its virtual address, trying again", "err", err)
		}
		if retry = nil; err != nil {
			retry = time.After(certifyAgain)
		}
	}
}

// certifyAgain is the pause after a failure to put the virtual address into the certificate.
const certifyAgain = 5 * time.Second

// saveVIP puts the address into the record, from which certificates are made and by which the next
// start knows it before it has a store. It reports whether that had another.
func (p *peer) saveVIP(ctx context.Context, vip netip.Addr) bool {
	p.certs.renewing.Lock()
	defer p.certs.renewing.Unlock()
	p.recordMu.Lock()
	defer p.recordMu.Unlock()
	if p.record.VIP == vip {
		return false
	}
	p.record.VIP = vip
	if err := p.record.Write(p.DataDir); err != nil { // the next start finds it in the store
		p.log.WarnContext(ctx, "the virtual address of the API was not saved", "err", err)
	}
	return true
}

// proxyVIP has the kernel lead connections to the virtual address to this peer's own API. Each peer
// does, so that none has anything to prepare when it takes the address over.
func (p *peer) proxyVIP(vip netip.Addr) {
	if p.proxy != nil {
		p.proxy.SetVIP(vip, netip.AddrPortFrom(hostaddr.FindOfFamily(p.Addresses, vip), uint16(p.Port)))
	}
}

// describeVIP returns the virtual address of the API and who answers there, nil if there is none.
func describeVIP(v store.View, port int) *status.VIP {
	vip := setting.FindVIP(v)
	if !vip.IsValid() {
		return nil
	}
	return &status.VIP{Address: netip.AddrPortFrom(vip, uint16(port)).String(), Peer: string(announce.FindOwner(v, vip))}
}
