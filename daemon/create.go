package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/google/uuid"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
	"skein.dev/skein/raftstore"
)

// Create makes the data directory of a new cluster's first peer: its keyring,
// certificates and administrator's kubeconfig. c must be complete. It starts
// nothing, and leaves nothing behind when it fails.
func Create(ctx context.Context, c Config, now time.Time) (err error) {
	if err := checkUnused(c.DataDir); err != nil {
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
	if err := c.removeUnfinished(); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.removeUnfinished())
		}
	}()
	keyring, err := identity.NewKeyring(now)
	if err != nil {
		return err
	}
	if err := c.keyringDir().Create(keyring); err != nil {
		return err
	}
	r, err := c.issueFirstPeer(keyring, now)
	if err != nil {
		return err
	}
	return r.createFiles(c)
}

// issueFirstPeer returns the record of a cluster's first peer, and writes its certificates
// and the administrator's kubeconfig. The keyring must be there.
func (c Config) issueFirstPeer(keyring *identity.Keyring, now time.Time) (*record, error) {
	r := &record{
		Name: member.Name(c.Name), ServerID: newServerID(), First: true,
		Settings: c.sharedSettings(), SANs: c.TLSSANs,
	}
	if !c.APIOnly() {
		var err error
		if r.PodCIDRs, err = nthPodCIDRs(r.Settings.ClusterCIDRs, 0); err != nil {
			return nil, err
		}
	}
	certs, _, err := c.keyringDir().Ensure(keyring, r.describeMachine(c), now)
	if err != nil {
		return nil, err
	}
	return r, writeKubeconfig(c, keyring.CAPEM(identity.Serving), "admin", certs[identity.UseAdmin])
}

// removeUnfinished removes what a call of [Create] has made that was cut off. It fails if
// there are data of a cluster, whose record alone is missing.
func (c Config) removeUnfinished() error {
	data := filepath.Join(c.DataDir, raftDir)
	used, err := raftstore.HasRun(data)
	if err != nil {
		return err
	}
	if used {
		return hint.Add(fmt.Errorf("%s holds the data of a cluster, but %s is missing", c.DataDir, recordFile),
			"put that back to go on with the cluster, or remove the directory to give it up")
	}
	if err := errors.Join(os.RemoveAll(string(c.keyringDir())), os.RemoveAll(data)); err != nil {
		return fmt.Errorf("remove what an earlier attempt has made: %w", err)
	}
	return nil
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
