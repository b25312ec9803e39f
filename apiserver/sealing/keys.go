package sealing

import (
	"context"
	"crypto/aes"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"

	"k8s.io/apiserver/pkg/storage/value"
	aestransformer "k8s.io/apiserver/pkg/storage/value/encrypt/aes"
	"k8s.io/apiserver/pkg/storage/value/encrypt/identity"

	"skein.dev/skein/api/store"
)

// Key is one AES-256 key; ID is short and never reused.
type Key struct {
	ID  string
	Key []byte
}

// sealPrefix begins every sealed value; the key's ID follows.
const sealPrefix = "skein:seal:v1:"

// sealKeysKey holds the keys that were made after the mesh, sealed with those of
// the keyring, which are key encryption keys from then on.
const sealKeysKey = "/skein/sealing-keys"

// Sealer encrypts Secrets, and the keys of tokens, with the mesh's own keys. It
// implements value.Transformer, and http.Handler at sealkey.Path.
type Sealer struct {
	store   store.Store
	further []string // keys of the store that have sealed values beside those of Secrets
	keyring atomic.Pointer[keyringKeys]
}

// keyringKeys are the keys that all full peers have on their own disks.
type keyringKeys struct {
	value.Transformer

	keys []Key
}

// openedKeys are the keys as one state of the store has them.
type openedKeys struct {
	value.Transformer

	stored []storedKey // the newest first
}

var _ value.Transformer = (*Sealer)(nil)

func newSealer(s store.Store, keyring []Key, further []string) (*Sealer, error) {
	out := &Sealer{store: s, further: further}
	return out, out.SetKeyring(keyring)
}

// SetKeyring replaces the keyring's keys. All peers must have a new key before it is the
// first one anywhere.
func (s *Sealer) SetKeyring(keys []Key) error {
	t, err := newKeyTransformer(keys)
	if err != nil {
		return err
	}
	s.keyring.Store(&keyringKeys{t, keys})
	return nil
}

// newKeyTransformer seals with the first key and opens with all.
func newKeyTransformer(all []Key) (value.Transformer, error) {
	var keys []value.PrefixTransformer
	for _, k := range all {
		block, err := aes.NewCipher(k.Key)
		if err != nil {
			return nil, fmt.Errorf("sealing key %s: %w", k.ID, err)
		}
		gcm, err := aestransformer.NewGCMTransformer(block)
		if err != nil {
			return nil, fmt.Errorf("sealing key %s: %w", k.ID, err)
		}
		keys = append(keys, value.PrefixTransformer{Prefix: []byte(sealPrefix + k.ID + ":"), Transformer: gcm})
	}
	// What was stored before there was a key is read as it is, and is stale.
	keys = append(keys, value.PrefixTransformer{Transformer: identity.NewEncryptCheckTransformer()})
	return value.NewPrefixTransformers(errors.New("none of the encryption keys can decrypt this value"), keys...), nil
}

// sealingKeysIn returns the keys as they stand in one state of the store.
func (s *Sealer) sealingKeysIn(ctx context.Context, view store.View) (*openedKeys, error) {
	e := view.Get(sealKeysKey)
	if e == nil {
		return &openedKeys{Transformer: s.keyring.Load()}, nil
	}
	got, err := e.Decoded(func(e *store.KeyValue) (any, error) { return s.unsealKeys(ctx, e.Value) })
	if err != nil {
		return nil, err
	}
	o, ok := got.(*openedKeys)
	if !ok {
		return nil, fmt.Errorf("sealing keys are a %T", got)
	}
	return o, nil
}

func (s *Sealer) unsealKeys(ctx context.Context, raw []byte) (*openedKeys, error) {
	raw, _, err := s.keyring.Load().TransformFromStorage(ctx, raw, value.DefaultContext(sealKeysKey))
	if err != nil {
		return nil, fmt.Errorf("open sealing keys: %w", err)
	}
	o := &openedKeys{}
	if err := json.Unmarshal(raw, &o.stored); err != nil {
		return nil, fmt.Errorf("decode sealing keys: %w", err)
	}
	var all []Key
	for _, k := range o.stored {
		all = append(all, Key{ID: k.ID, Key: k.Key})
	}
	o.Transformer, err = newKeyTransformer(append(all, s.keyring.Load().keys...))
	return o, err
}

// TransformFromStorage implements value.Transformer.
func (s *Sealer) TransformFromStorage(ctx context.Context, data []byte, at value.Context) ([]byte, bool, error) {
	o, err := s.sealingKeysIn(ctx, s.store.Local())
	if err != nil {
		return nil, false, err
	}
	return o.TransformFromStorage(ctx, data, at)
}

// TransformToStorage implements value.Transformer.
func (s *Sealer) TransformToStorage(ctx context.Context, data []byte, at value.Context) ([]byte, error) {
	o, err := s.sealingKeysIn(ctx, s.store.Local())
	if err != nil {
		return nil, err
	}
	return o.TransformToStorage(ctx, data, at)
}
