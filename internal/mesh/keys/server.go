package daemon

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
)

// rotationServer serves rotation.Path, behind authorization.
type rotationServer struct{ *peer }

func (s rotationServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var err error
	switch r.Method {
	case http.MethodGet:
	case http.MethodPost:
		var theft bool
		if theft, err = readQueryFlag(r, "theft"); err == nil {
			err = s.startRotation(r.Context(), theft)
		}
	case http.MethodPut:
		err = s.finishRotation(r.Context())
	default:
		err = &refusal{code: http.StatusMethodNotAllowed, message: "only GET, POST and PUT are known"}
	}
	var reply *rotation.Status
	if err == nil {
		reply, err = s.describeKeys(r.Context())
	}
	if err != nil {
		no := &refusal{code: http.StatusServiceUnavailable, message: err.Error()}
		errors.As(err, &no)
		http.Error(w, no.message, no.code)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(reply) // the client has gone
}

// startRotation makes the next keys and writes down the first step, which all peers follow.
// While a rotation is under way it does nothing: that goes on by itself.
func (p *peer) startRotation(ctx context.Context, theft bool) error {
	p.rotating.Lock()
	defer p.rotating.Unlock()
	view, err := p.store.Current(ctx)
	if err != nil {
		return err
	}
	last, err := readRotation(view)
	if err != nil {
		return err
	}
	k := p.keyring.Load()
	if last != nil && last.Step != identity.StepDone && !p.haveKeysVanished(view, last) {
		if theft && !last.Theft {
			return &refusal{code: http.StatusConflict, message: "a rotation is under way whose new keys may be stolen, too: finish it first (`skein ca rotate --finish`)"}
		}
		return nil
	}
	if last != nil && last.Step == identity.StepDone && k.ID() != last.Keys {
		return errors.New("this peer does not have the mesh's newest keys yet: ask again in a moment")
	}
	r := &identity.RotationRecord{Step: identity.StepTrust, Theft: theft, Generation: k.Generation + 1, Started: time.Now().UTC().Truncate(time.Second)}
	r.Since, r.Until = r.Started, r.Started.Add(identity.GivenUpAfter)
	changes := listDeletes(view, rotationPeerKeys)
	if theft {
		r.Until = r.Started
		changes = append(changes, listDeletes(view, joinTokenKeys)...) // from now on nobody joins by a stolen one
		if r.Peers, err = p.listKeyHolders(ctx); err != nil {
			return err
		}
	}
	next, err := k.NewNext(time.Now())
	if err != nil {
		return err
	}
	r.Keys = next.ID()
	// On disk first: once the step is written down, the others ask for the keys.
	if k, err = p.keyringDir().Rotate(k, identity.Rotation{Step: identity.StepTrust, Theft: theft, Next: next}); err != nil {
		return err
	}
	p.keyring.replaceKeyring(k)
	held, err := p.writeRotation(ctx, view, r, changes...)
	if err == nil && !held {
		err = &refusal{code: http.StatusConflict, message: "another rotation has begun at the same time"}
	}
	return err
}

// haveKeysVanished reports whether no peer that runs has the keys of a rotation at its first
// step: the one that made them was lost or has left at once. Nothing is signed by them yet.
func (p *peer) haveKeysVanished(view store.View, r *identity.RotationRecord) bool {
	k := p.keyring.Load()
	if r.Step != identity.StepTrust || k.Rotation != nil && k.Rotation.Next.ID() == r.Keys {
		return false
	}
	return !hasKeyHolder(p.pool.Peers(), view, r)
}

// hasKeyHolder reports whether one of peers has the keys of a rotation and can still hand them on.
func hasKeyHolder(peers []member.Peer, view store.View, r *identity.RotationRecord) bool {
	return slices.ContainsFunc(peers, func(m member.Peer) bool {
		return !m.Worker && m.State != member.Dead && m.State != member.Left && readProgress(view, r, m.Name) != ""
	})
}

// listKeyHolders returns the peers that get the keys that are made after a theft. It fails if
// one does not answer: its old key would stay good until it comes back, for the thief as well.
func (p *peer) listKeyHolders(ctx context.Context) ([]identity.PeerAddress, error) {
	all, err := p.peers.List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list peers: %w", err)
	}
	alive := map[string]bool{string(p.record.Name): true}
	for _, m := range p.pool.Peers() {
		alive[string(m.Name)] = alive[string(m.Name)] || m.State == member.Alive
	}
	var holders []identity.PeerAddress
	var silent []string
	for _, one := range all.Items {
		if one.Spec.Class == v1alpha1.Worker {
			continue // it gets none
		}
		holders = append(holders, addressOf(one))
		if !alive[one.Name] {
			silent = append(silent, one.Name)
		}
	}
	if len(silent) > 0 {
		return nil, &refusal{code: http.StatusConflict, message: fmt.Sprintf(
			"%s: no answer, and an old key that is left would let the thief in: start the machine, or take it out (`skein remove %s`); it can join anew later",
			strings.Join(silent, ", "), silent[0])}
	}
	return holders, nil
}

// finishRotation has the old authorities given up now.
func (p *peer) finishRotation(ctx context.Context) error {
	for {
		view, err := p.store.Current(ctx)
		if err != nil {
			return err
		}
		r, err := readRotation(view)
		if err != nil {
			return err
		}
		if r == nil || r.Step == identity.StepDone {
			return &refusal{code: http.StatusConflict, message: "no rotation is under way"}
		}
		now := time.Now().UTC().Truncate(time.Second)
		if !now.Before(r.Until) {
			return nil
		}
		r.Until = now
		if held, err := p.writeRotation(ctx, view, r); err != nil || held {
			return err
		}
	}
}

// summarizeRotation adds to out what is on record of a rotation.
func summarizeRotation(r *identity.RotationRecord, out *rotation.Status) {
	out.Step, out.Theft, out.Started, out.Since = string(r.Step), r.Theft, r.Started, r.Since
	if r.Step == identity.StepTrust || r.Step == identity.StepSign {
		out.Until = r.Until
	}
}

// describeKeys returns the authorities, this peer's certificates and the last rotation.
func (p *peer) describeKeys(ctx context.Context) (*rotation.Status, error) {
	k, view := p.keyring.Load(), p.store.Local()
	out := &rotation.Status{Generation: k.Generation, Answered: string(p.record.Name)}
	for _, a := range identity.Authorities() {
		for _, ca := range k.Trusted(a) {
			out.Authorities = append(out.Authorities, rotation.Authority{
				Name: string(a), ID: peerid.Fingerprint(ca), Expires: ca.NotAfter, Signs: ca.Equal(k.Signer(a).Cert),
			})
		}
	}
	for _, use := range identity.Uses() {
		leaf, err := p.certs.currentPair(use).Leaf()
		if err != nil {
			return nil, err
		}
		out.Certificates = append(out.Certificates, rotation.Certificate{Use: string(use), Expires: leaf.NotAfter})
	}
	r, err := readRotation(view)
	if err != nil || r == nil {
		return out, err
	}
	summarizeRotation(r, out)
	followers, err := p.listFollowers(ctx, view, r)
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
