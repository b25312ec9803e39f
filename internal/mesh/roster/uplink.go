package roster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/internal/lib/change"
	"skein.dev/skein/link/presence"
)

// Uplink has what the pod networks of the other peers must know of this machine. A
// full peer writes it into its Peer; a worker tells the full peers, which do.
type Uplink struct {
	mu      sync.Mutex // guards the fields below
	now     presence.Uplink
	changed change.Signal
}

// Change applies a change, and wakes [Uplink.Follow].
func (u *Uplink) Change(apply func(*presence.Uplink)) {
	u.mu.Lock()
	defer u.mu.Unlock()
	apply(&u.now)
	u.changed.Notify()
}

// Follow calls publish with the uplink, now and after each change, until ctx ends.
func (u *Uplink) Follow(ctx context.Context, publish func(presence.Uplink)) {
	for {
		u.mu.Lock()
		now, changed := u.now, u.changed.Next()
		u.mu.Unlock()
		publish(now)
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// uplinkOf returns the uplink that is on record.
func uplinkOf(p *v1alpha1.Peer) presence.Uplink {
	return presence.Uplink{MTU: p.Spec.MTU, WireGuardKey: p.Spec.WireGuardKey}
}

// RecordUplink writes what is known of a machine's uplink into its Peer, unless that says
// so already. A Peer that has gone, or is another machine's by now, is left alone.
func RecordUplink(ctx context.Context, peers Client, name member.Name, id member.ServerID, u presence.Uplink) error {
	if u == (presence.Uplink{}) {
		return nil
	}
	p, err := peers.Get(ctx, string(name), metav1.GetOptions{})
	if apierrors.IsNotFound(err) || err == nil && p.Spec.ServerID != string(id) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read peer %s: %w", name, err)
	}
	before := uplinkOf(p)
	p.Spec.MTU, p.Spec.WireGuardKey = cmp.Or(u.MTU, before.MTU), cmp.Or(u.WireGuardKey, before.WireGuardKey)
	if uplinkOf(p) == before {
		return nil
	}
	if p.Spec.WireGuardKey != before.WireGuardKey {
		if err := checkKeyUnused(ctx, peers, p); err != nil {
			return err
		}
	}
	if _, err := peers.Update(ctx, p, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("record uplink of %s: %w", name, err)
	}
	return nil
}

// errKeyTaken refuses the WireGuard key of another machine. WireGuard knows peers by their keys
// alone: a worker that named another's would have that one's packets sent to itself.
var errKeyTaken = errors.New("another peer has this WireGuard key")

func checkKeyUnused(ctx context.Context, peers Client, own *v1alpha1.Peer) error {
	all, err := peers.List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list peers: %w", err)
	}
	for _, p := range all.Items {
		if p.Name != own.Name && p.Spec.WireGuardKey == own.Spec.WireGuardKey {
			return fmt.Errorf("%w: %s", errKeyTaken, p.Name)
		}
	}
	return nil
}

// IsUplinkRefused reports whether [RecordUplink] would fail with err again.
func IsUplinkRefused(err error) bool { return apierrors.IsInvalid(err) || errors.Is(err, errKeyTaken) }
