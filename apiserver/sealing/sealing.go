// Package sealing encrypts what the API server stores: Secrets with the mesh's
// own keys, and the resources that an EncryptionConfiguration names as it says.
//
// Its invariant: a key is in the store's log before everything that it
// encrypts, so no peer ever meets a value that it cannot open.
package sealing

import (
	"context"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/server/healthz"
	"k8s.io/apiserver/pkg/storage/value"

	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver/reload"
)

// Config configures a [Sealing].
type Config struct {
	Store store.Store
	// Keys are those of the keyring; the first one encrypts until a newer one
	// is in the store. Without any, Secrets are stored in plain.
	Keys []Key
	// File is the path of an EncryptionConfiguration, which Files follows; empty:
	// there is none.
	File  string
	Files *reload.Files
	// SealedKeys are further keys of the store whose values the Sealer encrypts; a new
	// key seals them anew.
	SealedKeys []string
	// Peer names this server in the metrics of key services.
	Peer string
}

// Sealing knows how each resource is encrypted.
type Sealing struct {
	sealer *Sealer         // nil: there are no keys
	file   *encryptionFile // nil: there is no file
}

// New reads the file, whose key services are connected until ctx ends.
func New(ctx context.Context, c Config) (*Sealing, error) {
	s := &Sealing{}
	var err error
	if c.File != "" {
		if s.file, err = newEncryptionFile(ctx, &c); err != nil {
			return nil, err
		}
	}
	if len(c.Keys) > 0 {
		s.sealer, err = newSealer(c.Store, c.Keys, append([]string{TokenKeysKey}, c.SealedKeys...))
	}
	return s, err
}

// Sealer returns the transformer with the mesh's own keys, nil without keys.
func (s *Sealing) Sealer() *Sealer { return s.sealer }

// Transformer returns how a resource is encrypted, nil for one in plain.
func (s *Sealing) Transformer(r schema.GroupResource) value.Transformer {
	var t value.Transformer
	if s.sealer != nil && r == (schema.GroupResource{Resource: "secrets"}) {
		t = s.sealer
	}
	if s.file != nil {
		t = s.file.transformerFor(r, t)
	}
	return t
}

// HealthChecks returns that of the file's key services, by upstream's name.
func (s *Sealing) HealthChecks() []healthz.HealthChecker {
	if s.file == nil {
		return nil
	}
	return []healthz.HealthChecker{healthz.NamedCheck("kms-providers", s.file.checkHealth)}
}
