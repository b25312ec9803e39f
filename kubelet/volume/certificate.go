package volume

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"slices"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
)

// Certificates reads trust bundles and requests pod certificates. It returns
// apimachinery's NotFound for missing objects.
type Certificates interface {
	TrustBundle(ctx context.Context, name string) (*certificatesv1.ClusterTrustBundle, error)
	TrustBundles(ctx context.Context) ([]certificatesv1.ClusterTrustBundle, error)
	// Request asks a signer for a certificate and returns the name of the
	// PodCertificateRequest. request is an empty PKCS#10 that is signed with
	// the pod's key.
	Request(ctx context.Context, pod *corev1.Pod, p *corev1.PodCertificateProjection, request []byte) (string, error)
	// Requested returns the request with its present status.
	Requested(ctx context.Context, namespace, name string) (*certificatesv1.PodCertificateRequest, error)
}

// A pod that starts waits up to signerWait for its certificate and reads the
// request every signerPoll. A request that was deleted is replaced after
// signerAbandon.
const (
	signerWait    = 5 * time.Second
	signerPoll    = 200 * time.Millisecond
	signerAbandon = 10 * time.Minute
	// renewalSpread is the range of the random delay that keeps pods which
	// started together from renewing together.
	renewalSpread = 5 * time.Minute
	// renewalPoll is the period in which a pending renewal is read.
	renewalPoll = 15 * time.Second
)

// certKey names a certificate of a pod by the volume and the index of its
// projected source.
type certKey struct {
	uid    types.UID
	volume string
	index  int
}

// keyPair is a private key with its certificate chain, both in PEM.
type keyPair struct {
	key, chain []byte
	renewAt    time.Time
}

// pendingRequest is a certificate request that the signer has not decided yet.
type pendingRequest struct {
	key       []byte
	name      string
	abandonAt time.Time
}

// certificateState is the state of one pod certificate:
//
//	none ──► pending ──┬─ issued ──► current ──(renewAt)──► pending, current still valid
//	                    └─ denied or failed ──► refusal, final
type certificateState struct {
	current *keyPair
	pending *pendingRequest
	refusal error
}

// needsNoRequest reports whether no certificate has to be requested: the present one
// is valid for a while, or the signer has refused for good.
func (i *certificateState) needsNoRequest(now time.Time) bool {
	return i.refusal != nil || i.current != nil && now.Before(i.current.renewAt)
}

// ensureCertificate returns a pod's key and certificates (KEP-4317) and when to
// call it again. The private key never leaves the node.
func (s *Set) ensureCertificate(ctx context.Context, pod *corev1.Pod, volume string, index int, p *corev1.PodCertificateProjection) (*keyPair, time.Time, error) {
	k := certKey{pod.UID, volume, index}
	s.mu.Lock()
	state := s.certificates[k] // one pod's volumes are made by one goroutine at a time
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.certificates[k] = state
	}()
	for end := time.Now().Add(signerWait); ; {
		if err := s.advanceCertificateRequest(ctx, pod, p, &state); err != nil && state.current == nil {
			return nil, time.Time{}, err
		}
		switch {
		case state.refusal != nil && state.current == nil:
			return nil, time.Time{}, state.refusal
		case state.current != nil && (state.pending != nil || !time.Now().Before(state.current.renewAt)):
			return state.current, time.Now().Add(renewalPoll), nil
		case state.current != nil:
			return state.current, state.current.renewAt, nil
		case time.Now().After(end):
			return nil, time.Time{}, fmt.Errorf("signer %s has not answered request %s yet", p.SignerName, state.pending.name)
		}
		t := time.NewTimer(signerPoll)
		select {
		case <-ctx.Done():
			t.Stop()
			return nil, time.Time{}, ctx.Err()
		case <-t.C:
		}
	}
}

// advanceCertificateRequest takes the next step: it requests a certificate if one is due,
// or reads the outcome of the pending request.
func (s *Set) advanceCertificateRequest(ctx context.Context, pod *corev1.Pod, p *corev1.PodCertificateProjection, state *certificateState) error {
	now := time.Now()
	if state.pending == nil {
		if state.needsNoRequest(now) {
			return nil
		}
		key, request, err := newKey(p.KeyType)
		if err != nil {
			return err
		}
		name, err := s.cfg.Certificates.Request(ctx, pod, p, request)
		if err != nil {
			return fmt.Errorf("request certificate: %w", err)
		}
		state.pending = &pendingRequest{key: key, name: name, abandonAt: now.Add(signerAbandon)}
		return nil
	}
	r, err := s.cfg.Certificates.Requested(ctx, pod.Namespace, state.pending.name)
	if apierrors.IsNotFound(err) && now.After(state.pending.abandonAt) {
		state.pending = nil // it was deleted: request a new one
		return nil
	}
	if err != nil {
		if apierrors.IsNotFound(err) {
			return nil // the replica has not seen it yet
		}
		return fmt.Errorf("read certificate request: %w", err)
	}
	state.recordSignerDecision(r, now)
	return nil
}

// recordSignerDecision takes over the signer's decision if there is one.
func (i *certificateState) recordSignerDecision(r *certificatesv1.PodCertificateRequest, now time.Time) {
	if len(r.Status.Conditions) == 0 {
		return
	}
	c := &r.Status.Conditions[0] // a request gets exactly one of these three
	switch c.Type {
	case certificatesv1.PodCertificateRequestConditionTypeIssued:
		i.current = &keyPair{key: i.pending.key, chain: keepCertificateBlocks([]byte(r.Status.CertificateChain)), renewAt: now.Round(0).Add(24 * time.Hour)}
		if t := r.Status.BeginRefreshAt; t != nil {
			i.current.renewAt = t.Add(mathrand.N(renewalSpread))
		}
		i.pending = nil
	case certificatesv1.PodCertificateRequestConditionTypeDenied:
		i.refusal, i.pending = fmt.Errorf("PodCertificateRequest %s/%s was denied, reason=%q, message=%q", r.Namespace, r.Name, c.Reason, c.Message), nil
	case certificatesv1.PodCertificateRequestConditionTypeFailed:
		i.refusal, i.pending = fmt.Errorf("PodCertificateRequest %s/%s failed, reason=%q, message=%q", r.Namespace, r.Name, c.Reason, c.Message), nil
	}
}

// keepCertificateBlocks returns a PEM file without its comments and other blocks.
func keepCertificateBlocks(in []byte) []byte {
	var out []byte
	for {
		var b *pem.Block
		if b, in = pem.Decode(in); b == nil {
			return out
		}
		out = append(out, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: b.Bytes})...)
	}
}

// newKey makes a private key of that type and a certificate request that proves
// its possession.
func newKey(kind string) (keyPEM, request []byte, err error) {
	var key crypto.Signer
	switch kind {
	case "RSA3072":
		key, err = rsa.GenerateKey(rand.Reader, 3072)
	case "RSA4096":
		key, err = rsa.GenerateKey(rand.Reader, 4096)
	case "ECDSAP256":
		key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	case "ECDSAP384":
		key, err = ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	case "ECDSAP521":
		key, err = ecdsa.GenerateKey(elliptic.P521(), rand.Reader)
	case "ED25519":
		_, key, err = ed25519.GenerateKey(rand.Reader)
	default:
		err = errors.New("unknown key type")
	}
	if err != nil {
		return nil, nil, fmt.Errorf("create key of type %q: %w", kind, err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, nil, fmt.Errorf("encode key: %w", err)
	}
	request, err = x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, nil, fmt.Errorf("sign certificate request: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), request, nil
}

// certificateFiles returns the files of a podCertificate projection, and when
// they have to be renewed.
func (s *Set) certificateFiles(ctx context.Context, pod *corev1.Pod, volume string, index int, p *corev1.PodCertificateProjection, m os.FileMode) (files, time.Time, error) {
	c, again, err := s.ensureCertificate(ctx, pod, volume, index, p)
	if err != nil {
		return nil, time.Time{}, err
	}
	out := files{}
	for path, data := range map[string][]byte{
		p.CredentialBundlePath: slices.Concat(c.key, c.chain), p.KeyPath: c.key, p.CertificateChainPath: c.chain,
	} {
		if path != "" {
			out[path] = tokenFile(pod, data, m)
		}
	}
	return out, again, nil
}
