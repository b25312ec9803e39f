// Package authn authenticates requests by client certificates, service account
// tokens and bootstrap tokens.
//
// Its invariant: a bound token is valid only while all objects to which it is
// bound exist in the replica. No other machine is asked.
package authn

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/google/uuid"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
)

// deletionLeeway is the time after its deletion timestamp for which a pod's
// tokens stay valid, so that it can shut down in order.
const deletionLeeway = 60 * time.Second

// unknownKeyWait limits the wait for the key of a token that this peer does not
// know yet.
const unknownKeyWait = 2 * time.Second

// Reader reads the objects to which tokens are bound. Its methods return nil
// for objects that do not exist.
type Reader interface {
	ServiceAccount(namespace, name string) *corev1.ServiceAccount
	Pod(namespace, name string) *corev1.Pod
	Secret(namespace, name string) *corev1.Secret
	Node(name string) *corev1.Node
}

// Tokens issues and authenticates service account tokens.
type Tokens struct{ cfg TokensConfig }

// TokensConfig configures Tokens.
type TokensConfig struct {
	// Keys returns the cluster's keys from the replica. All of them verify
	// tokens, the first one signs. Without a key no token is valid and none is
	// issued.
	Keys func() []*Key
	// CatchUp makes Keys return every key that was written before the call.
	CatchUp func(ctx context.Context) error
	Issuer  string
	// Audiences are the audiences of the API server, which tokens have by
	// default.
	Audiences []string
	Reader    Reader
	// NoteUse is told of each Secret whose token is shown. It must not block; it may be nil.
	NoteUse func(*corev1.Secret)
}

var _ authenticator.Token = (*Tokens)(nil)

// NewTokens returns an issuer that also authenticates its own tokens.
func NewTokens(c TokensConfig) *Tokens { return &Tokens{cfg: c} }

// Audiences returns the audiences of the API server.
func (t *Tokens) Audiences() []string { return slices.Clone(t.cfg.Audiences) }

// Issuer returns the issuer (iss) of the tokens.
func (t *Tokens) Issuer() string { return t.cfg.Issuer }

// Keys returns the public key set (JWKS) with which other services verify the
// tokens.
func (t *Tokens) Keys() jose.JSONWebKeySet {
	var set jose.JSONWebKeySet
	for _, k := range t.cfg.Keys() {
		set.Keys = append(set.Keys, k.publicJWK())
	}
	return set
}

// objectRef names an object to which a token is bound.
type objectRef struct {
	Name string    `json:"name"`
	UID  types.UID `json:"uid,omitempty"`
}

// kubernetesClaims is the private claim kubernetes.io.
type kubernetesClaims struct {
	Namespace      string     `json:"namespace"`
	ServiceAccount objectRef  `json:"serviceaccount"`
	Pod            *objectRef `json:"pod,omitempty"`
	Secret         *objectRef `json:"secret,omitempty"`
	Node           *objectRef `json:"node,omitempty"`
}

type privateClaims struct {
	Kubernetes kubernetesClaims `json:"kubernetes.io"`
}

// Bound describes a token to issue. Pod, Secret and Node may be nil.
type Bound struct {
	Account   *corev1.ServiceAccount
	Pod       *corev1.Pod
	Secret    *corev1.Secret
	Node      *corev1.Node
	Audiences []string
	TTL       time.Duration
}

func refTo(m *metav1.ObjectMeta) *objectRef { return &objectRef{Name: m.Name, UID: m.UID} }

// Issue returns a new token and its expiry.
func (t *Tokens) Issue(b Bound) (string, time.Time, error) {
	now := time.Now()
	expires := now.Add(b.TTL)
	k := kubernetesClaims{Namespace: b.Account.Namespace, ServiceAccount: *refTo(&b.Account.ObjectMeta)}
	if b.Pod != nil {
		k.Pod = refTo(&b.Pod.ObjectMeta)
	}
	if b.Secret != nil {
		k.Secret = refTo(&b.Secret.ObjectMeta)
	}
	if b.Node != nil {
		k.Node = refTo(&b.Node.ObjectMeta)
	}
	public := jwt.Claims{
		Issuer: t.cfg.Issuer, Subject: serviceaccount.MakeUsername(b.Account.Namespace, b.Account.Name),
		Audience: b.Audiences, Expiry: jwt.NewNumericDate(expires), NotBefore: jwt.NewNumericDate(now),
		IssuedAt: jwt.NewNumericDate(now), ID: uuid.NewString(),
	}
	token, err := t.signToken(public, privateClaims{k})
	return token, expires, err
}

func (t *Tokens) signToken(claims ...any) (string, error) {
	keys := t.cfg.Keys()
	if len(keys) == 0 {
		return "", errors.New("sign token: no service account key can be read from the store")
	}
	b := jwt.Signed(keys[0].signer)
	for _, c := range claims {
		b = b.Claims(c)
	}
	token, err := b.Serialize()
	if err != nil {
		return "", fmt.Errorf("sign token: %w", err)
	}
	return token, nil
}

// AuthenticateToken implements authenticator.Token. Tokens of other issuers are
// left to other authenticators.
func (t *Tokens) AuthenticateToken(ctx context.Context, token string) (*authenticator.Response, bool, error) {
	if strings.Count(token, ".") != 2 {
		return nil, false, nil
	}
	parsed, err := jwt.ParseSigned(token, []jose.SignatureAlgorithm{jose.ES256})
	if err != nil {
		return nil, false, nil //nolint:nilerr // not ours
	}
	var public jwt.Claims
	if err := parsed.UnsafeClaimsWithoutVerification(&public); err != nil {
		return nil, false, nil //nolint:nilerr // not ours
	}
	switch public.Issuer {
	case t.cfg.Issuer:
	case legacyIssuer:
		return t.authenticateLegacy(ctx, token, parsed)
	default:
		return nil, false, nil
	}
	var own privateClaims
	if err := t.verifySignature(ctx, parsed, &public, &own); err != nil {
		return nil, false, err
	}
	if err := public.ValidateWithLeeway(jwt.Expected{Issuer: t.cfg.Issuer, Time: time.Now()}, 0); err != nil {
		return nil, false, fmt.Errorf("service account token: %w", err)
	}
	wanted, ok := authenticator.AudiencesFrom(ctx)
	if !ok {
		wanted = t.cfg.Audiences
	}
	audiences := authenticator.Audiences(public.Audience).Intersect(wanted)
	if len(audiences) == 0 {
		return nil, false, audienceError(public.Audience, wanted)
	}
	info, err := t.checkBinding(&own.Kubernetes, public.ID)
	if err != nil {
		return nil, false, fmt.Errorf("service account token: %w", err)
	}
	return &authenticator.Response{User: info.UserInfo(), Audiences: audiences}, true, nil
}

func audienceError(is, wanted []string) error {
	return fmt.Errorf("token audiences %q is invalid for the target audiences %q", is, wanted)
}

// verifySignature verifies the signature and decodes the claims. A token may
// arrive before the key that signed it: then the replica catches up first.
func (t *Tokens) verifySignature(ctx context.Context, parsed *jwt.JSONWebToken, claims ...any) error {
	id := ""
	if len(parsed.Headers) > 0 {
		id = parsed.Headers[0].KeyID
	}
	find := func() *Key {
		keys := t.cfg.Keys()
		if i := slices.IndexFunc(keys, func(k *Key) bool { return k.id == id }); i >= 0 {
			return keys[i]
		}
		return nil
	}
	key := find()
	if key == nil {
		ctx, cancel := context.WithTimeout(ctx, unknownKeyWait)
		defer cancel()
		if t.cfg.CatchUp(ctx) == nil {
			key = find()
		}
	}
	if key == nil || parsed.Claims(&key.key.PublicKey, claims...) != nil {
		return errors.New("service account token: not signed by this cluster")
	}
	return nil
}

// checkBinding refuses a token if an object to which it is bound no longer
// exists.
func (t *Tokens) checkBinding(b *kubernetesClaims, id string) (*serviceaccount.ServiceAccountInfo, error) {
	sa := t.cfg.Reader.ServiceAccount(b.Namespace, b.ServiceAccount.Name)
	if sa == nil || sa.UID != b.ServiceAccount.UID || isDeleted(sa.DeletionTimestamp) {
		return nil, errors.New("the service account has been deleted")
	}
	info := &serviceaccount.ServiceAccountInfo{
		Namespace: b.Namespace, Name: b.ServiceAccount.Name, UID: string(b.ServiceAccount.UID),
	}
	if id != "" {
		info.CredentialID = "JTI=" + id
	}
	if b.Pod != nil {
		p := t.cfg.Reader.Pod(b.Namespace, b.Pod.Name)
		if p == nil || p.UID != b.Pod.UID || isDeleted(p.DeletionTimestamp) {
			return nil, errors.New("the pod it is bound to has been deleted")
		}
		info.PodName, info.PodUID = b.Pod.Name, string(b.Pod.UID)
	}
	if b.Secret != nil {
		s := t.cfg.Reader.Secret(b.Namespace, b.Secret.Name)
		if s == nil || s.UID != b.Secret.UID || isDeleted(s.DeletionTimestamp) {
			return nil, errors.New("the secret it is bound to has been deleted")
		}
	}
	if b.Node != nil {
		// A token of a pod only names the node; one of the node itself needs it to exist.
		n := t.cfg.Reader.Node(b.Node.Name)
		if b.Pod == nil && (n == nil || n.UID != b.Node.UID || isDeleted(n.DeletionTimestamp)) {
			return nil, errors.New("the node it is bound to has been deleted")
		}
		info.NodeName, info.NodeUID = b.Node.Name, string(b.Node.UID)
	}
	return info, nil
}

func isDeleted(deleted *metav1.Time) bool {
	return deleted != nil && time.Since(deleted.Time) > deletionLeeway
}
