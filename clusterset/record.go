package clusterset

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apiserver/pkg/storage/value"

	"skein.dev/skein/api/store"
)

// RecordKey is the store's key of all links. Its value is sealed: it has their private keys.
const RecordKey = "/skein/links"

// record is what the mesh knows of its links.
type record struct {
	// Name is this mesh's in the cluster set: the first mesh that it was linked to has chosen it.
	Name string `json:"name,omitempty"`
	// Incarnation is that of the mesh to which the links belong.
	Incarnation string `json:"incarnation"`
	Links       []link `json:"links,omitempty"`

	revision store.Revision // of the value that it was read from
}

// link is one end of a link. Each end has a key of its own, and knows the other's public one.
type link struct {
	Name string `json:"name"`
	// ID names the key of Seed. It tells the link from an earlier one of its name.
	ID   string `json:"id"`
	Seed []byte `json:"seed"`
	// RemoteKey is nil while the link is an invitation.
	RemoteKey ed25519.PublicKey `json:"remoteKey,omitempty"`
	// Secret is that of the token, by which the invited end makes its key known. Expires ends that.
	Secret  []byte         `json:"secret,omitempty"`
	Expires time.Time      `json:"expires,omitzero"`
	Ranges  []netip.Prefix `json:"ranges"`
	// Peers are where the other mesh has last said that its full peers are, Extra where its administrator has.
	Peers map[string]netip.AddrPort `json:"peers,omitempty"`
	Extra []netip.AddrPort          `json:"extra,omitempty"`
	Users bool                      `json:"users,omitempty"`
}

func (l *link) privateKey() ed25519.PrivateKey { return ed25519.NewKeyFromSeed(l.Seed) }

func (l *link) publicKey() ed25519.PublicKey {
	return l.privateKey().Public().(ed25519.PublicKey) // it has no other
}

// newLink returns an end with a new key.
func newLink(name string, ranges []netip.Prefix, users bool) link {
	l := link{Name: name, Seed: makeSecret(), Ranges: ranges, Users: users}
	l.ID = nameKey(l.publicKey())
	return l
}

// nameKey returns a DNS label that stands for a key.
func nameKey(key ed25519.PublicKey) string {
	sum := sha256.Sum256(key)
	return hex.EncodeToString(sum[:16])
}

func (r *record) findLink(is func(*link) bool) *link {
	for i := range r.Links {
		if is(&r.Links[i]) {
			return &r.Links[i]
		}
	}
	return nil
}

func (r *record) findNamed(name string) *link {
	return r.findLink(func(l *link) bool { return l.Name == name })
}

// removeLinks removes those for which is returns true. With the last one that is in force the mesh loses its name.
func (r *record) removeLinks(is func(link) bool) {
	r.Links = slices.DeleteFunc(r.Links, is)
	if r.findLink(func(l *link) bool { return l.RemoteKey != nil }) == nil {
		r.Name = ""
	}
}

// takeName gives the mesh the name by which another one calls it.
func (r *record) takeName(name string) error {
	switch {
	case len(validation.IsDNS1123Label(name)) > 0:
		return fmt.Errorf("invalid cluster name %q: it must be a DNS label", name)
	case r.Name != "" && r.Name != name:
		return fmt.Errorf("cannot name this cluster %s: its existing links know it as %s", name, r.Name)
	case r.findNamed(name) != nil:
		return fmt.Errorf("cannot name this cluster %s: one of its links has that name", name)
	}
	r.Name = name
	return nil
}

// maxLinks bounds links and invitations: each full peer is connected to each of every link.
const maxLinks = 16

// addLink adds l in the place of an invitation of its name, unless it collides with another link or with
// addresses that this mesh uses.
func (r *record) addLink(l link, used []netip.Prefix) error {
	r.Links = slices.DeleteFunc(r.Links, func(old link) bool {
		return old.RemoteKey == nil && (old.Name == l.Name || time.Now().After(old.Expires))
	})
	switch problems := validation.IsDNS1123Label(l.Name); {
	case len(problems) > 0:
		return fmt.Errorf("name %q: %s", l.Name, strings.Join(problems, "; "))
	case l.Name == r.Name:
		return fmt.Errorf("name %s: it is the name of this cluster", l.Name)
	case r.findNamed(l.Name) != nil:
		return fmt.Errorf("name %s: a link with that name already exists", l.Name)
	case len(r.Links) >= maxLinks:
		return fmt.Errorf("the limit of %d links has been reached", maxLinks)
	case len(l.Ranges) == 0 || len(l.Ranges) > 16:
		return fmt.Errorf("%s must have 1 to 16 pod CIDRs", l.Name)
	}
	for _, p := range l.Ranges {
		hasLinkLocal := p.Overlaps(netip.MustParsePrefix("169.254.0.0/16")) || p.Overlaps(netip.MustParsePrefix("fe80::/10"))
		if hasLinkLocal || p != p.Masked() || p.Bits() < 8 || !p.Addr().IsGlobalUnicast() || p.Addr().Is4In6() {
			return fmt.Errorf("%s is not a valid pod CIDR", p)
		}
		if i := slices.IndexFunc(used, p.Overlaps); i >= 0 {
			return fmt.Errorf("cluster %s has pod CIDR %s, which overlaps %s in this cluster: linked clusters need non-overlapping ranges (--cluster-cidr)", l.Name, p, used[i])
		}
		if other := r.findLink(func(o *link) bool { return slices.ContainsFunc(o.Ranges, p.Overlaps) }); other != nil {
			return fmt.Errorf("cluster %s has pod CIDR %s, which overlaps that of %s", l.Name, p, other.Name)
		}
	}
	r.Links = append(r.Links, l)
	return nil
}

// listInForce returns the links that carry anything in a mesh that is one of these incarnations, or has been.
func (r *record) listInForce(incarnations []string) []link {
	if r.isSuspended(incarnations) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(r.Links), func(l link) bool { return l.RemoteKey == nil })
}

// isSuspended reports whether the mesh was made of a backup with these links. The one that was backed up may
// live, and a copy that is only tried must not take its Services and Deployments from the others.
func (r *record) isSuspended(incarnations []string) bool {
	return len(r.Links) > 0 && !slices.Contains(incarnations, r.Incarnation)
}

func (k *Links) readRecord(ctx context.Context, v store.View) (*record, error) {
	kv := v.Get(RecordKey)
	if kv == nil {
		return &record{}, nil
	}
	raw, _, err := k.cfg.Sealer.TransformFromStorage(ctx, kv.Value, value.DefaultContext(RecordKey))
	if err != nil {
		return nil, fmt.Errorf("open record of links: %w", err)
	}
	r := &record{revision: kv.ModRevision}
	if err := json.Unmarshal(raw, r); err != nil {
		return nil, fmt.Errorf("decode record of links: %w", err)
	}
	return r, nil
}

// refusal is an error that trying again does not mend.
type refusal struct{ error }

func (r refusal) Unwrap() error { return r.error }

// changeRecord writes what change makes of the current record; change may be called several times. Its
// error is returned as a [refusal].
func (k *Links) changeRecord(ctx context.Context, change func(*record) error) error {
	for {
		view, err := k.cfg.Store.Current(ctx)
		if err != nil {
			return fmt.Errorf("read record of links: %w", err)
		}
		r, err := k.readRecord(ctx, view)
		if err != nil {
			return err
		}
		if len(r.Links) == 0 {
			r.Incarnation = k.cfg.Incarnations()[0]
		}
		before, _ := json.Marshal(r) // it has no value that JSON cannot have
		if err := change(r); err != nil {
			return refusal{err}
		}
		raw, _ := json.Marshal(r)
		if slices.Equal(raw, before) {
			return k.loadRecord(ctx)
		}
		op := store.Op{Key: RecordKey, Delete: len(r.Links) == 0}
		if !op.Delete {
			if op.Value, err = k.cfg.Sealer.TransformToStorage(ctx, raw, value.DefaultContext(RecordKey)); err != nil {
				return fmt.Errorf("seal record of links: %w", err)
			}
		}
		result, err := k.cfg.Store.Propose(ctx, store.Txn{Compare: []store.Compare{{Key: RecordKey, ModRevision: r.revision}}, Ops: []store.Op{op}})
		if err != nil {
			return fmt.Errorf("write record of links: %w", err)
		}
		if result.Succeeded {
			return k.loadRecord(ctx)
		}
	}
}
