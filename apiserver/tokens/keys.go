package tokens

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"k8s.io/apiserver/pkg/storage/value"

	"skein.dev/skein/api/store"
	"skein.dev/skein/api/tokenkey"
	"skein.dev/skein/apiserver/authn"
	"skein.dev/skein/apiserver/sealing"
)

// storedKey is one key in the store.
type storedKey struct {
	DER     []byte     `json:"der"`
	Created *time.Time `json:"created,omitempty"`
}

// keyStore holds the keys of service account tokens. Until the first rotation
// it is the one that all full peers have from their keyring; from then on
// those of the store, sealed as Secrets are, so that a new key reaches every
// peer as fast as any write.
type keyStore struct {
	ctx     context.Context //nolint:containedctx // of decryption, for which the callers have none
	store   store.Store
	initial *authn.Key
	sealer  *sealing.Sealer // nil: the keys are stored in plain
	log     *slog.Logger
}

// parsedKeys are the keys as one state of the store has them.
type parsedKeys struct {
	keys   []*authn.Key
	stored []storedKey
}

// currentKeys returns the keys in the replica, the one that signs first. If
// they cannot be read there is none: the peer's own one may have been dropped,
// because somebody has stolen it.
func (s *keyStore) currentKeys() []*authn.Key {
	p, err := s.readKeys(s.store.Local())
	if err != nil {
		s.log.ErrorContext(s.ctx, "cannot read the token signing keys, all tokens are rejected", "err", err)
		return nil
	}
	return p.keys
}

func (s *keyStore) readKeys(view store.View) (*parsedKeys, error) {
	e := view.Get(sealing.TokenKeysKey)
	if e == nil {
		der, err := x509.MarshalECPrivateKey(s.initial.Private())
		if err != nil {
			return nil, fmt.Errorf("encode token key: %w", err)
		}
		return &parsedKeys{keys: []*authn.Key{s.initial}, stored: []storedKey{{DER: der}}}, nil
	}
	got, err := e.Decoded(func(e *store.KeyValue) (any, error) { return s.parseKeys(e.Value) })
	if err != nil {
		return nil, err
	}
	p, ok := got.(*parsedKeys)
	if !ok {
		return nil, fmt.Errorf("token keys are a %T", got)
	}
	return p, nil
}

func (s *keyStore) parseKeys(raw []byte) (*parsedKeys, error) {
	p := &parsedKeys{}
	if s.sealer != nil {
		var err error
		if raw, _, err = s.sealer.TransformFromStorage(s.ctx, raw, value.DefaultContext(sealing.TokenKeysKey)); err != nil {
			return nil, fmt.Errorf("open token keys: %w", err)
		}
	}
	if err := json.Unmarshal(raw, &p.stored); err != nil {
		return nil, fmt.Errorf("decode token keys: %w", err)
	}
	for _, k := range p.stored {
		private, err := x509.ParseECPrivateKey(k.DER)
		if err != nil {
			return nil, fmt.Errorf("decode token key: %w", err)
		}
		key, err := authn.NewKey(private)
		if err != nil {
			return nil, err
		}
		p.keys = append(p.keys, key)
	}
	if len(p.keys) == 0 {
		return nil, errors.New("decode token keys: no keys found")
	}
	return p, nil
}

// errNoKey says that there is no key of an ID.
var errNoKey = errors.New("there is no such key")

// updateKeys writes what edit makes of the stored keys.
func (s *keyStore) updateKeys(ctx context.Context, edit func(*parsedKeys) ([]storedKey, error)) error {
	for {
		view, err := s.store.Current(ctx)
		if err != nil {
			return err
		}
		p, err := s.readKeys(view)
		if err != nil {
			return err
		}
		keys, err := edit(p)
		if err != nil {
			return err
		}
		raw, err := json.Marshal(keys)
		if err != nil {
			return fmt.Errorf("encode token keys: %w", err)
		}
		if s.sealer != nil {
			if raw, err = s.sealer.TransformToStorage(ctx, raw, value.DefaultContext(sealing.TokenKeysKey)); err != nil {
				return fmt.Errorf("seal token keys: %w", err)
			}
		}
		unchanged := store.Compare{Key: sealing.TokenKeysKey}
		if e := view.Get(sealing.TokenKeysKey); e != nil {
			unchanged.ModRevision = e.ModRevision
		}
		res, err := s.store.Propose(ctx, store.Txn{
			Compare: []store.Compare{unchanged}, Ops: []store.Op{{Key: sealing.TokenKeysKey, Value: raw}},
		})
		if err != nil || res.Succeeded {
			return err
		}
	}
}

// rotateKey makes a new key that signs from now on; the others still check.
func (s *keyStore) rotateKey(ctx context.Context) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return fmt.Errorf("generate token key: %w", err)
	}
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return fmt.Errorf("encode token key: %w", err)
	}
	now := time.Now().UTC().Truncate(time.Second)
	return s.updateKeys(ctx, func(p *parsedKeys) ([]storedKey, error) {
		return append([]storedKey{{DER: der, Created: &now}}, p.stored...), nil
	})
}

// dropKey forgets a key; the tokens that it signed are good no longer.
func (s *keyStore) dropKey(ctx context.Context, id string) error {
	return s.updateKeys(ctx, func(p *parsedKeys) ([]storedKey, error) {
		i := slices.IndexFunc(p.keys, func(k *authn.Key) bool { return k.ID() == id })
		switch {
		case i < 0:
			return nil, errNoKey
		case i == 0:
			return nil, errors.New("it is the current signing key: create a new key first")
		}
		return slices.Delete(slices.Clone(p.stored), i, i+1), nil
	})
}

// ServeHTTP implements http.Handler at tokenkey.Path, behind authorization.
func (s *keyStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var err error
	switch r.Method {
	case http.MethodGet:
	case http.MethodPost:
		err = s.rotateKey(r.Context())
	case http.MethodDelete:
		err = s.dropKey(r.Context(), r.URL.Query().Get("id"))
	default:
		http.Error(w, "only GET, POST and DELETE are supported", http.StatusMethodNotAllowed)
		return
	}
	var list *parsedKeys
	if err == nil {
		list, err = s.readKeys(s.store.Local())
	}
	switch {
	case errors.Is(err, errNoKey):
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	case err != nil:
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	out := tokenkey.List{}
	for i, k := range list.keys {
		out.Keys = append(out.Keys, tokenkey.Key{ID: k.ID(), Created: list.stored[i].Created, Signs: i == 0})
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(out) // the client has gone
}
