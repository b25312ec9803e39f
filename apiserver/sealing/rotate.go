package sealing

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"iter"
	"net/http"
	"time"

	"k8s.io/apiserver/pkg/storage/value"

	"skein.dev/skein/api/sealkey"
	"skein.dev/skein/api/store"
)

const (
	// secretsKey is what all keys of Secrets begin with.
	secretsKey = "/registry/core/secrets/"
	// TokenKeysKey is where the store has the keys of service account tokens once
	// the first one was replaced, sealed as Secrets are. It is no object: whoever
	// may read Secrets may not sign for others.
	TokenKeysKey = "/skein/token-keys"
)

// storedKey is a key that was made after the mesh.
type storedKey struct {
	ID      string    `json:"id"`
	Key     []byte    `json:"key"`
	Created time.Time `json:"created"`
}

// rotateKey makes a new key, which seals from now on.
func (s *Sealer) rotateKey(ctx context.Context) error {
	fresh := storedKey{Key: make([]byte, 32), Created: time.Now().UTC().Truncate(time.Second)}
	id := make([]byte, 8)
	_, _ = rand.Read(fresh.Key) // never fails
	_, _ = rand.Read(id)
	fresh.ID = hex.EncodeToString(id)
	for {
		view, err := s.store.Current(ctx)
		if err != nil {
			return err
		}
		o, err := s.sealingKeysIn(ctx, view)
		if err != nil {
			return err
		}
		raw, err := json.Marshal(append([]storedKey{fresh}, o.stored...))
		if err != nil {
			return fmt.Errorf("encode sealing keys: %w", err)
		}
		if raw, err = s.keyring.Load().TransformToStorage(ctx, raw, value.DefaultContext(sealKeysKey)); err != nil {
			return fmt.Errorf("seal sealing keys: %w", err)
		}
		if held, err := s.compareAndPut(ctx, view, sealKeysKey, raw); err != nil || held {
			return err
		}
	}
}

// compareAndPut writes a value if its key is as it is in view.
func (s *Sealer) compareAndPut(ctx context.Context, view store.View, key string, raw []byte) (held bool, err error) {
	unchanged := store.Compare{Key: key}
	if e := view.Get(key); e != nil {
		unchanged.ModRevision = e.ModRevision
	}
	res, err := s.store.Propose(ctx, store.Txn{Compare: []store.Compare{unchanged}, Ops: []store.Op{{Key: key, Value: raw}}})
	return res.Succeeded, err
}

// sealedValues yields the values that are sealed by the mesh's own keys.
func (s *Sealer) sealedValues(view store.View) iter.Seq[*store.KeyValue] {
	return func(yield func(*store.KeyValue) bool) {
		for e := range view.Ascend(secretsKey, secretsKey) {
			if bytes.HasPrefix(e.Value, []byte(sealPrefix)) && !yield(e) {
				return
			}
		}
		for _, key := range s.further {
			if e := view.Get(key); e != nil && !yield(e) {
				return
			}
		}
	}
}

// resealWithFirstKey seals with the first key what is under another. What changes
// meanwhile is sealed by that change. Objects get a new version and nothing else.
func (s *Sealer) resealWithFirstKey(ctx context.Context) error {
	view, err := s.store.Current(ctx)
	if err != nil {
		return err
	}
	for e := range s.sealedValues(view) {
		data, stale, err := s.TransformFromStorage(ctx, e.Value, value.DefaultContext(e.Key))
		if err != nil {
			return fmt.Errorf("open %s: %w", e.Key, err)
		}
		if !stale {
			continue
		}
		if data, err = s.TransformToStorage(ctx, data, value.DefaultContext(e.Key)); err != nil {
			return fmt.Errorf("seal %s: %w", e.Key, err)
		}
		if _, err := s.compareAndPut(ctx, view, e.Key, data); err != nil {
			return fmt.Errorf("write %s: %w", e.Key, err)
		}
	}
	return nil
}

// listKeys says which keys there are, and how much each has sealed.
func (s *Sealer) listKeys(ctx context.Context) (sealkey.List, error) {
	var out sealkey.List
	view, err := s.store.Current(ctx)
	if err != nil {
		return out, err
	}
	o, err := s.sealingKeysIn(ctx, view)
	if err != nil {
		return out, err
	}
	for _, k := range o.stored {
		out.Keys = append(out.Keys, sealkey.Key{ID: k.ID, Created: &k.Created})
	}
	for _, k := range s.keyring.Load().keys {
		out.Keys = append(out.Keys, sealkey.Key{ID: k.ID})
	}
	out.Keys[0].Seals = true
	for e := range s.sealedValues(view) {
		for i := range out.Keys {
			if bytes.HasPrefix(e.Value, []byte(sealPrefix+out.Keys[i].ID+":")) {
				out.Keys[i].Values++
			}
		}
	}
	return out, nil
}

// ServeHTTP implements http.Handler at sealkey.Path, behind authorization.
func (s *Sealer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var err error
	switch r.Method {
	case http.MethodGet:
	case http.MethodPost:
		if err = s.rotateKey(r.Context()); err == nil {
			err = s.resealWithFirstKey(r.Context())
		}
	case http.MethodPut:
		err = s.resealWithFirstKey(r.Context())
	default:
		http.Error(w, "only GET, POST and PUT are supported", http.StatusMethodNotAllowed)
		return
	}
	var list sealkey.List
	if err == nil {
		list, err = s.listKeys(r.Context())
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(list) // the client has gone
}
