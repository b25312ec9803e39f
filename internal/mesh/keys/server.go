package keys

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/api/rotation"
	"skein.dev/skein/api/store"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
)

// ServeHTTP serves rotation.Path, behind authorization.
func (ro *Rotator) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var err error
	switch r.Method {
	case http.MethodGet:
	case http.MethodPost:
		var theft bool
		if theft, err = wire.ReadQueryFlag(r, "theft"); err == nil {
			err = ro.startRotation(r.Context(), theft)
		}
	case http.MethodPut:
		err = ro.finishRotation(r.Context())
	default:
		err = &wire.Refusal{Code: http.StatusMethodNotAllowed, Message: "only GET, POST and PUT are allowed"}
	}
	var reply *rotation.Status
	if err == nil {
		reply, err = ro.describeKeys(r.Context())
	}
	if err != nil {
		no := &wire.Refusal{Code: http.StatusServiceUnavailable, Message: err.Error()}
		errors.As(err, &no)
		http.Error(w, no.Message, no.Code)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(reply) // the client has gone
}

// startRotation makes the next keys and writes down the first step, which all peers follow.
// While a rotation is under way it does nothing: that goes on by itself.
func (ro *Rotator) startRotation(ctx context.Context, theft bool) error {
	ro.Fetcher.rotating.Lock()
	defer ro.Fetcher.rotating.Unlock()
	view, err := ro.Store.Current(ctx)
	if err != nil {
		return err
	}
	last, err := ReadRotation(view)
	if err != nil {
		return err
	}
	k := ro.getKeyring().Load()
	if last != nil && last.Step != identity.StepDone && !ro.haveKeysVanished(view, last) {
		if theft && !last.Theft {
			return &wire.Refusal{Code: http.StatusConflict, Message: "a rotation is in progress whose new keys may also be compromised: finish it first (`skein ca rotate --finish`)"}
		}
		return nil
	}
	if last != nil && last.Step == identity.StepDone && k.ID() != last.Keys {
		return errors.New("this peer does not have the cluster's newest keys yet: try again in a moment")
	}
	r := &identity.RotationRecord{Step: identity.StepTrust, Theft: theft, Generation: k.Generation + 1, Started: time.Now().UTC().Truncate(time.Second)}
	r.Since, r.Until = r.Started, r.Started.Add(identity.GivenUpAfter)
	changes := ListDeletes(view, RotationPeerKeys)
	if theft {
		r.Until = r.Started
		changes = append(changes, ListDeletes(view, roster.JoinTokenKeys)...) // from now on nobody joins by a stolen one
		if r.Peers, err = ro.listKeyHolders(ctx); err != nil {
			return err
		}
	}
	next, err := k.NewNext(time.Now())
	if err != nil {
		return err
	}
	r.Keys = next.ID()
	// On disk first: once the step is written down, the others ask for the keys.
	if k, err = ro.Fetcher.certs.Machine.Keys().Rotate(k, identity.Rotation{Step: identity.StepTrust, Theft: theft, Next: next}); err != nil {
		return err
	}
	ro.getKeyring().replaceKeyring(k)
	held, err := ro.writeRotation(ctx, view, r, changes...)
	if err == nil && !held {
		err = &wire.Refusal{Code: http.StatusConflict, Message: "another rotation started at the same time"}
	}
	return err
}

// haveKeysVanished reports whether no peer that runs has the keys of a rotation at its first
// step: the one that made them was lost or has left at once. Nothing is signed by them yet.
func (ro *Rotator) haveKeysVanished(view store.View, r *identity.RotationRecord) bool {
	k := ro.getKeyring().Load()
	if r.Step != identity.StepTrust || k.Rotation != nil && k.Rotation.Next.ID() == r.Keys {
		return false
	}
	return !hasKeyHolder(ro.View.Peers(), view, r)
}

// hasKeyHolder reports whether one of peers has the keys of a rotation and can still hand them on.
func hasKeyHolder(peers []member.Peer, view store.View, r *identity.RotationRecord) bool {
	return slices.ContainsFunc(peers, func(m member.Peer) bool {
		return !m.Worker && m.State != member.Dead && m.State != member.Left && readProgress(view, r, m.Name) != ""
	})
}

// listKeyHolders returns the peers that get the keys that are made after a theft. It fails if
// one does not answer: its old key would stay good until it comes back, for the thief as well.
func (ro *Rotator) listKeyHolders(ctx context.Context) ([]identity.PeerAddress, error) {
	all, err := ro.Peers.List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list peers: %w", err)
	}
	alive := map[string]bool{string(ro.Self): true}
	for _, m := range ro.View.Peers() {
		alive[string(m.Name)] = alive[string(m.Name)] || m.State == member.Alive
	}
	var holders []identity.PeerAddress
	var silent []string
	for _, one := range all.Items {
		if one.Spec.Class == v1alpha1.Worker {
			continue // it gets none
		}
		holders = append(holders, roster.AddressOf(one))
		if !alive[one.Name] {
			silent = append(silent, one.Name)
		}
	}
	if len(silent) > 0 {
		return nil, &wire.Refusal{Code: http.StatusConflict, Message: fmt.Sprintf(
			"%s: no answer, and any remaining old key would let the attacker in: start the machine, or remove it (`skein remove %s`); it can rejoin later",
			strings.Join(silent, ", "), silent[0])}
	}
	return holders, nil
}

// finishRotation has the old authorities given up now.
func (ro *Rotator) finishRotation(ctx context.Context) error {
	for {
		view, err := ro.Store.Current(ctx)
		if err != nil {
			return err
		}
		r, err := ReadRotation(view)
		if err != nil {
			return err
		}
		if r == nil || r.Step == identity.StepDone {
			return &wire.Refusal{Code: http.StatusConflict, Message: "no rotation is in progress"}
		}
		now := time.Now().UTC().Truncate(time.Second)
		if !now.Before(r.Until) {
			return nil
		}
		r.Until = now
		if held, err := ro.writeRotation(ctx, view, r); err != nil || held {
			return err
		}
	}
}

// SummarizeRotation adds to out what is on record of a rotation.
func SummarizeRotation(r *identity.RotationRecord, out *rotation.Status) {
	out.Step, out.Theft, out.Started, out.Since = string(r.Step), r.Theft, r.Started, r.Since
	if r.Step == identity.StepTrust || r.Step == identity.StepSign {
		out.Until = r.Until
	}
}

// describeKeys returns the authorities, this peer's certificates and the last rotation.
func (ro *Rotator) describeKeys(ctx context.Context) (*rotation.Status, error) {
	k, view := ro.getKeyring().Load(), ro.Store.Local()
	out := &rotation.Status{Generation: k.Generation, Answered: string(ro.Self)}
	for _, a := range identity.Authorities() {
		for _, ca := range k.Trusted(a) {
			out.Authorities = append(out.Authorities, rotation.Authority{
				Name: string(a), ID: peerid.Fingerprint(ca), Expires: ca.NotAfter, Signs: ca.Equal(k.Signer(a).Cert),
			})
		}
	}
	for _, use := range identity.Uses() {
		leaf, err := ro.Fetcher.certs.CurrentPair(use).Leaf()
		if err != nil {
			return nil, err
		}
		out.Certificates = append(out.Certificates, rotation.Certificate{Use: string(use), Expires: leaf.NotAfter})
	}
	r, err := ReadRotation(view)
	if err != nil || r == nil {
		return out, err
	}
	SummarizeRotation(r, out)
	followers, err := ro.listFollowers(ctx, view, r)
	if err != nil {
		return nil, err
	}
	for _, f := range followers {
		switch {
		case f.Step.Reached(r.Step):
		case f.Absent:
			out.Away = append(out.Away, string(f.Name))
		default:
			out.Behind = append(out.Behind, string(f.Name))
		}
	}
	slices.Sort(out.Behind)
	slices.Sort(out.Away)
	return out, nil
}
