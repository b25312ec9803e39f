package daemon

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
)

// Create makes the data directory of a new cluster's first peer: its keyring,
// certificates and administrator's kubeconfig. c must be complete. It starts
// nothing, and when it fails it removes what it has made, and nothing else.
func Create(ctx context.Context, c Config, now time.Time) (err error) {
	if err := datadir.CheckUnused(c.DataDir); err != nil {
		return err
	}
	if err := datadir.CheckNoStore(c.DataDir); err != nil {
		return err
	}
	if err := c.checkVIPFlag(); err != nil {
		return err
	}
	if err := errors.Join(Check(ctx, c), ProbeEngine(ctx, c)); err != nil {
		return err
	}
	if err := datadir.MakePrivate(c.DataDir); err != nil {
		return err
	}
	if err := datadir.SetRemainsAside(c.DataDir); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, datadir.RemoveUnfinished(c.DataDir))
		}
	}()
	keyring, err := identity.NewKeyring(now)
	if err != nil {
		return err
	}
	if err := c.keyringDir().Create(keyring); err != nil {
		return err
	}
	return c.writeFirstPeer(keyring, datadir.NewServerID(), now)
}

// writeFirstPeer writes the certificates, the administrator's kubeconfig and the record of a
// cluster's first peer. The keyring must be there.
func (c Config) writeFirstPeer(keyring *identity.Keyring, id member.ServerID, now time.Time) error {
	r := &datadir.Record{
		Name: member.Name(c.Name), ServerID: id, First: true,
		Settings: c.sharedSettings(), SANs: c.TLSSANs,
	}
	if !c.APIOnly() {
		var err error
		if r.PodCIDRs, err = nthPodCIDRs(r.Settings.ClusterCIDRs, 0); err != nil {
			return err
		}
	}
	certs, _, err := c.keyringDir().Ensure(keyring, r.DescribeMachine(c.Addresses), now)
	if err != nil {
		return err
	}
	if err := datadir.WriteKubeconfig(c.machine(), keyring.CAPEM(identity.Serving), "admin", certs[identity.UseAdmin]); err != nil {
		return err
	}
	return r.CreateFiles(c.machine(), c.Save)
}

// podPrefix returns the prefix length of a peer's pod range: /24 with 256 addresses for
// IPv4, /64 for IPv6.
func podPrefix(a netip.Addr) int {
	if a.Is4() {
		return 24
	}
	return 64
}
