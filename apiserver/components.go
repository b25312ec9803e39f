package apiserver

import (
	"context"
	"errors"
	"net/http"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/storage/value"

	"skein.dev/skein/apiserver/access"
	"skein.dev/skein/apiserver/registry"
)

// ErrUnauthenticated is returned when a client shows nothing by which it is
// known, or something that is not good.
var ErrUnauthenticated = access.ErrUnauthenticated

// Identify returns the user who sent r to another server of this peer, as a
// TokenReview would, or by its client certificate. Nobody is anonymous there:
// it fails with ErrUnauthenticated.
func (s *Server) Identify(r *http.Request) (user.Info, error) { return s.access.Identify(r) }

// Allow decides as a SubjectAccessReview would; a request that may be allowed
// in several ways needs one of them. The error names the first.
func (s *Server) Allow(ctx context.Context, ways ...authorizer.Attributes) error {
	return s.access.Allow(ctx, ways...)
}

// MintToken makes the token of a Secret of type
// kubernetes.io/service-account-token, for the controller that fills them.
func (s *Server) MintToken(account *corev1.ServiceAccount, secret *corev1.Secret) (string, error) {
	if s.tokens == nil {
		return "", errors.New("this server has no key to sign tokens with")
	}
	return s.tokens.IssueLegacy(account, secret)
}

// Sealer encrypts values as Secrets are in the store. Those of Config.SealedKeys are sealed
// anew when the key changes.
func (s *Server) Sealer() value.Transformer { return s.sealing.Sealer() }

// SetSealingKeys replaces the keys of Config.Sealing. All peers must have a new key before it
// is the first one anywhere.
func (s *Server) SetSealingKeys(keys []SealingKey) error {
	if sealer := s.sealing.Sealer(); sealer != nil {
		return sealer.SetKeyring(keys)
	}
	return nil
}

// Serves reports whether the resource is one of this server's own kinds, in
// whatever version. It may be asked from [New] on, by anyone.
func (s *Server) Serves(r schema.GroupResource) bool {
	for _, k := range s.cfg.Kinds {
		if kindServes(k, r) {
			return true
		}
	}
	return false
}

func kindServes(k registry.Kind, r schema.GroupResource) bool {
	if k.Resource.GroupResource() == r {
		return true
	}
	for _, v := range k.Versions {
		if v.Resource.GroupResource() == r {
			return true
		}
	}
	return false
}
