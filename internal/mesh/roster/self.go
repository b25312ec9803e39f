package roster

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/store"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/link/presence"
)

// Self keeps this peer's own Peer object up to date.
type Self struct {
	Machine datadir.Machine
	Record  *datadir.Record
	Store   store.Store
	Peers   Client
	Uplink  *Uplink
	// Fingerprint returns that of the peer's key.
	Fingerprint func() (string, error)
	// Found writes the settings that a new mesh begins with. Only its first peer calls it, until it succeeds.
	Found func(context.Context) error
	Log   *slog.Logger
}

// Run creates the Peer of the first peer, and keeps that of every peer up to date until ctx ends:
// its addresses and the roles that it declines may have changed since its last start.
func (s Self) Run(ctx context.Context) error {
	if s.Record.First {
		parts.Retry(ctx, s.Log, "write own record", s.createFirst)
		parts.Retry(ctx, s.Log, "record the virtual address of the API", s.Found)
	}
	parts.Retry(ctx, s.Log, "maintain own record", func(ctx context.Context) error {
		return keepRecord(ctx, s.Machine, string(s.Record.Name), s.Peers)
	})
	parts.Retry(ctx, s.Log, "record that this peer is known", func(ctx context.Context) error {
		fingerprint, err := s.Fingerprint()
		if err != nil {
			return err
		}
		return RememberPeer(ctx, s.Store, s.Record.Name, fingerprint)
	})
	s.Uplink.Follow(ctx, func(u presence.Uplink) {
		parts.Retry(ctx, s.Log, "record own uplink", func(ctx context.Context) error {
			err := RecordUplink(ctx, s.Peers, s.Record.Name, s.Record.ServerID, u)
			if IsUplinkRefused(err) {
				s.Log.ErrorContext(ctx, "cannot tell other peers how to reach this peer's pods", "err", err)
				return nil
			}
			return err
		})
	})
	return nil
}

// createFirst creates the Peer of the first peer. That of each other one was created by the peer that admitted it.
func (s Self) createFirst(ctx context.Context) error {
	r := s.Record
	if !s.Machine.APIOnly {
		if _, err := ClaimPodCIDRs(ctx, s.Store, r.Settings.ClusterCIDRs, r.Name); err != nil {
			return err
		}
	}
	fingerprint, err := s.Fingerprint()
	if err != nil {
		return err
	}
	_, err = s.Peers.Create(ctx, DescribeFullPeer(s.Machine, r, r.ServerID, fingerprint), metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("record peer %s: %w", r.Name, err)
	}
	return nil
}

// DescribeFullPeer returns the Peer of this machine as the server id, with the key of that fingerprint.
func DescribeFullPeer(m datadir.Machine, r *datadir.Record, id member.ServerID, fingerprint string) *v1alpha1.Peer {
	return NewPeer(r.Name, v1alpha1.PeerSpec{
		ServerID: string(id), Class: v1alpha1.Full, Addresses: FormatAll(m.Addresses), Port: int32(m.Port), Fingerprint: fingerprint,
		Zone: m.Zone, PodCIDRs: FormatAll(r.PodCIDRs), APIOnly: m.APIOnly, Declines: RoleNames(m.Declines),
	})
}

// keepRecord makes the mesh's record of this peer say what its configuration
// does, which may have changed since the peer joined.
func keepRecord(ctx context.Context, c datadir.Machine, name string, peers Client) error {
	p, err := peers.Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil // it is leaving
	}
	if err != nil {
		return fmt.Errorf("read own record: %w", err)
	}
	declines, at := RoleNames(c.Declines), FormatAll(c.Addresses)
	_, first := p.Annotations[JoinedAt] // its first start
	if !first && p.Spec.APIOnly == c.APIOnly && slices.Equal(p.Spec.Declines, declines) && slices.Equal(p.Spec.Addresses, at) && p.Spec.Port == int32(c.Port) {
		return nil
	}
	p = p.DeepCopy()
	delete(p.Annotations, JoinedAt)
	delete(p.Annotations, SpecBefore)
	p.Spec.APIOnly, p.Spec.Declines, p.Spec.Addresses, p.Spec.Port = c.APIOnly, declines, at, int32(c.Port)
	if _, err := peers.Update(ctx, p, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("write own record: %w", err)
	}
	return nil
}
