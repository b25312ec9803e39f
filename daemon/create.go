package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strconv"
	"time"

	"github.com/google/uuid"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
)

// Create makes the data directory of a new cluster's first peer: its keyring,
// certificates and administrator's kubeconfig. c must be complete. It starts
// nothing, and when it fails it removes what it has made, and nothing else.
func Create(ctx context.Context, c Config, now time.Time) (err error) {
	if err := checkUnused(c.DataDir); err != nil {
		return err
	}
	if err := checkNoStore(c.DataDir); err != nil {
		return err
	}
	if err := c.checkVIPFlag(); err != nil {
		return err
	}
	if err := errors.Join(Check(ctx, c), ProbeEngine(ctx, c)); err != nil {
		return err
	}
	if err := makePrivate(c.DataDir); err != nil {
		return err
	}
	if err := setRemainsAside(c.DataDir); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, removeUnfinished(c.DataDir))
		}
	}()
	keyring, err := identity.NewKeyring(now)
	if err != nil {
		return err
	}
	if err := c.keyringDir().Create(keyring); err != nil {
		return err
	}
	return c.writeFirstPeer(keyring, newServerID(), now)
}

// writeFirstPeer writes the certificates, the administrator's kubeconfig and the record of a
// cluster's first peer. The keyring must be there.
func (c Config) writeFirstPeer(keyring *identity.Keyring, id member.ServerID, now time.Time) error {
	r := &record{
		Name: member.Name(c.Name), ServerID: id, First: true,
		Settings: c.sharedSettings(), SANs: c.TLSSANs,
	}
	if !c.APIOnly() {
		var err error
		if r.PodCIDRs, err = nthPodCIDRs(r.Settings.ClusterCIDRs, 0); err != nil {
			return err
		}
	}
	certs, _, err := c.keyringDir().Ensure(keyring, r.describeMachine(c), now)
	if err != nil {
		return err
	}
	if err := writeKubeconfig(c, keyring.CAPEM(identity.Serving), "admin", certs[identity.UseAdmin]); err != nil {
		return err
	}
	return r.createFiles(c)
}

func newServerID() member.ServerID { return member.ServerID(uuid.NewString()) }

// describeMachine returns the names and addresses that the peer's certificates are valid for.
func (r *record) describeMachine(c Config) identity.Machine {
	return identity.Machine{
		Name: r.Name, ServerID: r.ServerID, Addresses: c.Addresses,
		ServiceIPs: r.Settings.apiAddresses(), Domain: r.Settings.ClusterDomain, VIP: r.VIP, Names: r.SANs,
	}
}

// writeKubeconfig writes the kubeconfig of this machine: the administrator's, or a worker's. It
// leads to the machine itself, so that no change of addresses makes it wrong.
func writeKubeconfig(c Config, ca []byte, user string, client identity.Pair) error {
	if err := atomicfile.MkdirAll(filepath.Dir(c.Kubeconfig), 0o755); err != nil {
		return fmt.Errorf("make directory of the kubeconfig: %w", err)
	}
	return identity.Kubeconfig{
		CA: ca, User: user, Client: client,
		Endpoints: []identity.Endpoint{{
			Name:   c.Name,
			Server: "https://" + net.JoinHostPort("127.0.0.1", strconv.Itoa(c.Port)),
		}},
	}.Write(c.Kubeconfig)
}

// podPrefix returns the prefix length of a peer's pod range: /24 with 256 addresses for
// IPv4, /64 for IPv6.
func podPrefix(a netip.Addr) int {
	if a.Is4() {
		return 24
	}
	return 64
}
