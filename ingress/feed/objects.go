package feed

import (
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/ingress/gateway"
)

// The kinds that rules refer to.
const (
	KindService      = "Service"
	KindSecret       = "Secret"
	KindConfigMap    = "ConfigMap"
	KindNamespace    = "Namespace"
	KindIngressClass = "IngressClass"
)

// Key names an object.
type Key struct {
	Kind string
	types.NamespacedName

	// Class is the IngressClass at whose own addresses an Ingress is served, or for whose ports a class has the settings; empty: there is none.
	Class types.UID `json:",omitempty"`
}

// NewKey returns the key of an object, without a class.
func NewKey(obj gateway.Object) Key {
	return Key{Kind: reflect.TypeOf(obj).Elem().Name(), NamespacedName: types.NamespacedName{Namespace: obj.GetNamespace(), Name: obj.GetName()}}
}

func isSameObject(a, b gateway.Object) bool {
	return a == b || a.GetResourceVersion() != "" && a.GetResourceVersion() == b.GetResourceVersion()
}

// encodeObject returns nil for nil.
func encodeObject(obj gateway.Object) (json.RawMessage, error) {
	if obj == nil {
		return nil, nil
	}
	shallow := reflect.New(reflect.TypeOf(obj).Elem())
	shallow.Elem().Set(reflect.ValueOf(obj).Elem())
	lean := shallow.Interface().(gateway.Object) // it has the same type
	lean.SetManagedFields(nil)
	return json.Marshal(lean)
}

// DecodeObject reads an object of an [Order].
func DecodeObject(kind string, text json.RawMessage) (gateway.Object, error) {
	others := []gateway.Object{&networkingv1.Ingress{}, &networkingv1.IngressClass{}, &corev1.Service{}, &corev1.Secret{}, &corev1.ConfigMap{}, &corev1.Namespace{}}
	for _, obj := range slices.AppendSeq(others, maps.Values(gateway.Kinds())) {
		if NewKey(obj).Kind == kind {
			return obj, json.Unmarshal(text, obj)
		}
	}
	return nil, fmt.Errorf("kind %s is not known", kind)
}

var errNoSecret = errors.New("it does not exist")

// Reader reads what rules refer to, and keeps certificates parsed until they change. It implements
// gateway.Reader, and is as safe for concurrent use as Find is.
type Reader struct {
	// Find returns nil for what does not exist.
	Find func(Key) gateway.Object

	mu    sync.Mutex // guards the field below
	known map[types.NamespacedName]parsedSecret
}

type parsedSecret struct {
	version string
	parse   func() (*tls.Certificate, error)
}

// Service implements gateway.Reader.
func (r *Reader) Service(name types.NamespacedName) *corev1.Service {
	svc, _ := r.Find(Key{Kind: KindService, NamespacedName: name}).(*corev1.Service)
	return svc
}

// ConfigMap implements gateway.Reader.
func (r *Reader) ConfigMap(name types.NamespacedName) *corev1.ConfigMap {
	m, _ := r.Find(Key{Kind: KindConfigMap, NamespacedName: name}).(*corev1.ConfigMap)
	return m
}

// NamespaceLabels implements gateway.Reader.
func (r *Reader) NamespaceLabels(name string) labels.Set {
	if ns, ok := r.Find(Key{Kind: KindNamespace, NamespacedName: types.NamespacedName{Name: name}}).(*corev1.Namespace); ok {
		return ns.Labels
	}
	return nil
}

// Secret returns nil if there is none.
func (r *Reader) Secret(name types.NamespacedName) *corev1.Secret {
	secret, _ := r.Find(Key{Kind: KindSecret, NamespacedName: name}).(*corev1.Secret)
	return secret
}

// ForgetCertificate drops what was parsed of a Secret.
func (r *Reader) ForgetCertificate(name types.NamespacedName) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.known, name)
}

// Certificate implements gateway.Reader.
func (r *Reader) Certificate(name types.NamespacedName) (*tls.Certificate, error) {
	secret := r.Secret(name)
	if secret == nil {
		r.ForgetCertificate(name)
		return nil, errNoSecret
	}
	r.mu.Lock()
	if r.known == nil {
		r.known = map[types.NamespacedName]parsedSecret{}
	}
	p, ok := r.known[name]
	if !ok || p.version != secret.ResourceVersion {
		chain, key := secret.Data[corev1.TLSCertKey], secret.Data[corev1.TLSPrivateKeyKey]
		p = parsedSecret{secret.ResourceVersion, sync.OnceValues(func() (*tls.Certificate, error) { return parsePair(chain, key) })}
		r.known[name] = p
	}
	r.mu.Unlock()
	return p.parse() // those who want other Secrets do not wait for it
}

// maxKey bounds the bytes of a private key; one of RSA with 4096 bits has 2,400. To check a made-up one
// that fills a Secret would take days.
const maxKey = 2500

func parsePair(chain, key []byte) (*tls.Certificate, error) {
	for block, rest := pem.Decode(key); block != nil; block, rest = pem.Decode(rest) {
		if strings.HasSuffix(block.Type, "PRIVATE KEY") && len(block.Bytes) > maxKey {
			return nil, errors.New("its key is larger than a 4096-bit RSA key")
		}
	}
	cert, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return nil, fmt.Errorf("read certificate: %w", err)
	}
	return &cert, nil
}
