package network

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/tun"
	"skein.dev/skein/network/userspace"
)

// masqueradeTable is the name of the tables, one for each address family, that
// masquerade traffic out of the cluster.
const masqueradeTable = "skein-masquerade"

func (k *kernel) openNftables() (*nftables.Conn, error) {
	var opts []nftables.ConnOption
	if k.handle.IsOpen() {
		opts = append(opts, nftables.WithNetNSFd(int(k.handle)))
	}
	c, err := nftables.New(opts...)
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", err)
	}
	return c, nil
}

// syncMasquerade gives packets from pods to addresses outside the cluster the
// machine's source address. Multicast is left alone.
func (k *kernel) syncMasquerade(local []netip.Prefix, mayDelete bool) error {
	return k.syncPrefixTables(masqueradeTable, local, mayDelete, k.writeMasquerade)
}

// syncPrefixTables keeps a table for each address family in which there are prefixes;
// write fills it. The fingerprint of the prefixes is the name of a chain in the
// table, by which a table that is up to date is recognized.
func (k *kernel) syncPrefixTables(name string, of []netip.Prefix, mayDelete bool, write func(c *nftables.Conn, t *nftables.Table, of []netip.Prefix, fingerprint string) error) error {
	if k.cfg.Datapath.NoNftables {
		return nil
	}
	var errs []error
	for _, f := range []nftables.TableFamily{nftables.TableFamilyIPv4, nftables.TableFamilyIPv6} {
		var own []netip.Prefix
		for _, p := range of {
			if p.Addr().Is4() == (f == nftables.TableFamilyIPv4) {
				own = append(own, p)
			}
		}
		errs = append(errs, k.syncPrefixTable(&nftables.Table{Family: f, Name: name}, own, mayDelete, write))
	}
	return errors.Join(errs...)
}

func (k *kernel) syncPrefixTable(t *nftables.Table, of []netip.Prefix, mayDelete bool, write func(*nftables.Conn, *nftables.Table, []netip.Prefix, string) error) error {
	c, err := k.openNftables()
	if err != nil {
		return err
	}
	chains, err := c.ListChainsOfTableFamily(t.Family)
	if err != nil {
		return fmt.Errorf("list nftables chains: %w", err)
	}
	fingerprint, exists, right := k.tableFingerprint(of), false, false
	for _, ch := range chains {
		if ch.Table.Name == t.Name {
			exists = true
			right = right || ch.Name == fingerprint
		}
	}
	if len(of) > 0 && right || (exists && !mayDelete) || (!exists && len(of) == 0) {
		return nil
	}
	if exists {
		c.DelTable(t)
	}
	if len(of) > 0 {
		if err := write(c, t, of, fingerprint); err != nil {
			return fmt.Errorf("write nftables table %s: %w", t.Name, err)
		}
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("write nftables table %s: %w", t.Name, err)
	}
	return nil
}

// writeMasquerade writes the rules of one family: postrouting jumps from pod
// ranges into the fingerprint chain, which returns for destinations that must
// see the pod's address.
//
// Before that, connections that a service has redirected are masqueraded unless
// they come from a pod: a process of the machine chose its source address by the
// route to the service's address, and from there replies would not come back
// through the overlay.
func (k *kernel) writeMasquerade(c *nftables.Conn, t *nftables.Table, local []netip.Prefix, fingerprint string) error {
	t = c.AddTable(t)
	accept := nftables.ChainPolicyAccept
	post := c.AddChain(&nftables.Chain{
		Name: "postrouting", Table: t, Type: nftables.ChainTypeNAT, Policy: &accept,
		Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityNATSource,
	})
	leaving := c.AddChain(&nftables.Chain{Name: fingerprint, Table: t})
	redirected := c.AddChain(&nftables.Chain{Name: "led-elsewhere", Table: t})
	if k.cfg.Datapath.Proxy == ProxyUserspace { // it has to know its clients
		c.AddRule(&nftables.Rule{Table: t, Chain: post, Exprs: []expr.Any{
			&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
			&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: []byte(userspace.Link + "\x00")},
			&expr.Verdict{Kind: expr.VerdictReturn},
		}})
	}
	byService := [][]expr.Any{{
		&expr.Ct{Key: expr.CtKeySTATUS, Register: 1},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binaryutil.NativeEndian.PutUint32(1 << 5), Xor: make([]byte, 4)}, // IPS_DST_NAT
		&expr.Cmp{Register: 1, Op: expr.CmpOpNeq, Data: make([]byte, 4)},
	}}
	if k.cfg.Datapath.Proxy == ProxyIPVS {
		byService = append(byService, nft.MatchHandedOver())
	}
	for _, match := range byService {
		c.AddRule(&nftables.Rule{Table: t, Chain: post, Exprs: append(match,
			&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
			&expr.Cmp{Register: 1, Op: expr.CmpOpNeq, Data: []byte(cni.LinkPrefix)},
			&expr.Cmp{Register: 1, Op: expr.CmpOpNeq, Data: []byte("lo\x00")},
			&expr.Verdict{Kind: expr.VerdictJump, Chain: redirected.Name},
		)})
	}
	for _, p := range local {
		c.AddRule(&nftables.Rule{Table: t, Chain: post, Exprs: append(matchPrefix(p, true),
			&expr.Verdict{Kind: expr.VerdictJump, Chain: leaving.Name})})
		c.AddRule(&nftables.Rule{Table: t, Chain: redirected, Exprs: append(matchPrefix(p, true),
			&expr.Verdict{Kind: expr.VerdictReturn})})
	}
	c.AddRule(&nftables.Rule{Table: t, Chain: post, Exprs: []expr.Any{ // the far end takes only senders of our pod ranges
		&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
		&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: []byte(WireGuardLink + "\x00")},
		&expr.Verdict{Kind: expr.VerdictJump, Chain: redirected.Name},
	}})
	toLinked := []expr.Any{&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1}, &expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: []byte(tun.Link + "\x00")}}
	c.AddRule(&nftables.Rule{Table: t, Chain: leaving, Exprs: append(toLinked, &expr.Verdict{Kind: expr.VerdictReturn})}) // linked meshes know our pods
	multicast := netip.MustParsePrefix("224.0.0.0/4")
	if t.Family == nftables.TableFamilyIPv6 {
		multicast = netip.MustParsePrefix("ff00::/8")
	}
	for _, p := range append(slices.Clip(local), multicast) {
		c.AddRule(&nftables.Rule{Table: t, Chain: leaving, Exprs: append(matchPrefix(p, false),
			&expr.Verdict{Kind: expr.VerdictReturn})})
	}
	// With random ports, because two clients' ports can collide after
	// translation, which loses a packet (often a DNS query).
	for _, ch := range []*nftables.Chain{leaving, redirected} {
		c.AddRule(&nftables.Rule{Table: t, Chain: ch, Exprs: []expr.Any{&expr.Masq{FullyRandom: true}}})
	}
	return nil
}

// matchPrefix matches packets whose source (or destination) address is in p.
func matchPrefix(p netip.Prefix, source bool) []expr.Any {
	size := uint32(p.Addr().BitLen() / 8)
	offset := uint32(12) // IPv4 source
	if p.Addr().Is6() {
		offset = 8
	}
	if !source {
		offset += size
	}
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: size},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: size, Mask: ipNet(p).Mask, Xor: make([]byte, size)},
		&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: p.Masked().Addr().AsSlice()},
	}
}

// rulesVersion is raised when the rules for the same prefixes change, so that an
// upgrade replaces the tables.
const rulesVersion = "5"

// tableFingerprint returns the name of the chain that marks a table for these
// prefixes and this mode of the proxy.
func (k *kernel) tableFingerprint(local []netip.Prefix) string {
	text := fmt.Sprint(rulesVersion, local, k.cfg.Datapath.Proxy)
	h := uint64(14695981039346656037) // FNV-1a
	for _, b := range []byte(text) {
		h = (h ^ uint64(b)) * 1099511628211
	}
	return fmt.Sprintf("leave-%x", binaryutil.BigEndian.PutUint64(h))
}

func (k *kernel) dropTables() error {
	if k.cfg.Datapath.NoNftables {
		return nil
	}
	c, err := k.openNftables()
	if err != nil {
		return err
	}
	tables, err := c.ListTables()
	if err != nil {
		return fmt.Errorf("list nftables tables: %w", err)
	}
	for _, t := range tables {
		if slices.Contains([]string{masqueradeTable, overlayTable, senderTable, plaintextTable}, t.Name) {
			c.DelTable(t)
		}
	}
	if err := c.Flush(); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("delete nftables tables: %w", err)
	}
	return nil
}
