// Package tokens issues the tokens of service accounts: it keeps the keys that
// sign them, serves serviceaccounts/token, and tells others how to check tokens.
//
// Its invariant: a key that was dropped never checks a token again, whatever a
// peer can read or not.
package tokens

import (
	"context"
	"crypto/ecdsa"
	"encoding/json"
	"log/slog"
	"net/http"

	"github.com/emicklei/go-restful/v3"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/registry/rest"

	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver/authn"
	"skein.dev/skein/apiserver/objects"
	"skein.dev/skein/apiserver/sealing"
)

// Where others learn how to check this cluster's tokens (OpenID Connect
// Discovery 1.0, section 4).
const (
	discoveryPath = "/.well-known/openid-configuration"
	keysPath      = "/openid/v1/jwks"
)

// Config configures an [Issuer].
type Config struct {
	Store   store.Store
	Objects *objects.Reader
	// Key signs until it is replaced at tokenkey.Path.
	Key *ecdsa.PrivateKey
	// Name is the issuer in the tokens, and their audience where none is asked for.
	Name string
	// Sealer encrypts the keys in the store; nil: they are stored in plain.
	Sealer *sealing.Sealer
	Log    *slog.Logger
}

// Issuer issues tokens and checks them.
type Issuer struct {
	*authn.Tokens

	keys    *keyStore
	objects *objects.Reader
	used    chan types.NamespacedName // Secrets, see noteUse
}

// New returns an issuer that works until ctx ends.
func New(ctx context.Context, c Config) (*Issuer, error) {
	key, err := authn.NewKey(c.Key)
	if err != nil {
		return nil, err
	}
	keys := &keyStore{ctx: ctx, store: c.Store, initial: key, sealer: c.Sealer, log: c.Log}
	i := &Issuer{keys: keys, objects: c.Objects, used: make(chan types.NamespacedName, maxUnrecorded)}
	i.Tokens = authn.NewTokens(authn.TokensConfig{
		Keys: keys.currentKeys, CatchUp: c.Objects.CatchUp, Issuer: c.Name, Audiences: []string{c.Name}, Reader: c.Objects, NoteUse: i.noteUse,
	})
	return i, nil
}

// KeysHandler lists, replaces and drops the keys at tokenkey.Path.
func (i *Issuer) KeysHandler() http.Handler { return i.keys }

// REST returns the storage of serviceaccounts/token.
func (i *Issuer) REST(accounts rest.Getter) rest.Storage {
	return &tokenREST{tokens: i.Tokens, accounts: accounts, objects: i.objects}
}

// Publish serves the issuer's discovery document and its public keys.
func (i *Issuer) Publish(c *restful.Container) {
	const keySet = "application/jwk-set+json"
	serveDocument(c, discoveryPath, restful.MIME_JSON, "getServiceAccountIssuerOpenIDConfiguration",
		"get service account issuer OpenID configuration, also known as the 'OIDC discovery doc'",
		newJSONHandler(restful.MIME_JSON, map[string]any{
			"issuer": i.Issuer(), "jwks_uri": i.Issuer() + keysPath,
			"response_types_supported": []string{"id_token"}, "subject_types_supported": []string{"public"},
			"id_token_signing_alg_values_supported": []string{"ES256"},
		}))
	serveDocument(c, keysPath, keySet, "getServiceAccountIssuerOpenIDKeyset",
		"get service account issuer OpenID JSON Web Key Set (contains public token verification keys)",
		http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { // the keys change when one is replaced
			newJSONHandler(keySet, i.Keys()).ServeHTTP(w, r)
		}))
}

// serveDocument serves h as a path of its own that OpenAPI lists.
func serveDocument(c *restful.Container, path, media, operation, text string, h http.Handler) {
	ws := new(restful.WebService).Path(path).Produces(media)
	ws.Route(ws.GET("").To(func(r *restful.Request, w *restful.Response) { h.ServeHTTP(w, r.Request) }).
		Operation(operation).Doc(text).Returns(http.StatusOK, "OK", ""))
	c.Add(ws)
}

func newJSONHandler(media string, v any) http.Handler {
	raw, err := json.Marshal(v)
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", media)
		w.Header().Set("Cache-Control", "public, max-age=3600")
		_, _ = w.Write(raw) // the client has gone
	})
}
