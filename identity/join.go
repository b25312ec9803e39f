package identity

import (
	"crypto/ecdsa"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/api/role"
)

// JoinPath is the API path at which every peer admits joiners: POST a JoinRequest
// with the token as bearer, get a JoinReply, or a JoinError with a status that is
// not 200.
const JoinPath = "/mesh/v1/join"

// JoinRequest asks to admit a machine as a peer. The joiner sends it only after it
// has checked the server against the hash in its token.
type JoinRequest struct {
	Name      member.Name     `json:"name"`
	ServerID  member.ServerID `json:"serverID"`
	Addresses []netip.Addr    `json:"addresses"`
	Port      int32           `json:"port"`
	Zone      string          `json:"zone,omitempty"`
	// FeatureLevel is the newest of the store's that the joiner's program understands; missing: 1.
	FeatureLevel uint32 `json:"featureLevel,omitempty"`
	// APIOnly and Declines go into the peer's record.
	APIOnly  bool        `json:"apiOnly,omitempty"`
	Declines []role.Name `json:"declines,omitempty"`
	// Requests are certificate requests in PEM, one for each of JoinUses, or that of a
	// worker alone.
	Requests map[Use][]byte `json:"requests"`
	// MayBeWorker says that the joiner would rather be a worker than one full peer too many.
	MayBeWorker bool `json:"mayBeWorker,omitempty"`
	// Callback asks only whether the joiner would be admitted and can be
	// reached: the reply is a JoinCheck, and nothing is stored.
	Callback *Callback `json:"callback,omitempty"`
}

// Callback lists the ports at which a joiner waits for the peer that it asks, so
// that the peer can test whether they are open. The joiner proves that it is the
// one that listens: see [Callback.Respond].
type Callback struct {
	Secret []byte  `json:"secret"`
	TCP    []int32 `json:"tcp"`
	UDP    []int32 `json:"udp"`
}

// ChallengeSize is the length in bytes of a challenge and of its response.
const ChallengeSize = sha256.Size

// Respond returns the joiner's response to a challenge: an HMAC that only the holder
// of the secret can make.
func (c Callback) Respond(challenge []byte) []byte {
	mac := hmac.New(sha256.New, c.Secret)
	_, _ = mac.Write(challenge) // cannot fail
	return mac.Sum(nil)
}

// JoinCheck is the reply to a joiner that would be admitted.
type JoinCheck struct {
	// EnoughFullPeers is set, and nothing else, if the joiner is to ask again as a worker: the
	// number of those that the mesh has.
	EnoughFullPeers int `json:"enoughFullPeers,omitempty"`

	Time time.Time `json:"time"`
	// Peers are those that live; the joiner must reach them.
	Peers    []PeerAddress     `json:"peers"`
	Settings map[string]string `json:"settings"`
	// Advice names what will not work from this machine, though it may join.
	Advice []string `json:"advice,omitempty"`
}

// JoinReply is the reply to a joiner whose token was accepted.
type JoinReply struct {
	Bundle Bundle `json:"bundle,omitzero"` // for a full peer
	// Worker is set instead where the token admits workers only.
	Worker *WorkerBundle `json:"worker,omitempty"`
}

// JoinError is the reply to a joiner that was refused.
type JoinError struct {
	Message string `json:"message"`
	Hint    string `json:"hint,omitempty"`
}

// Bundle carries the keyring and the first settings to a joining full peer. It
// holds every secret of the mesh: it travels only inside TLS, to a holder of a valid
// token.
type Bundle struct {
	Cluster        Cluster            `json:"cluster"`
	CAs            map[Authority]Pair `json:"cas"`
	ServiceAccount []byte             `json:"serviceAccount"` // PEM
	Sealing        []SealingKey       `json:"sealing"`
	Gossip         [][]byte           `json:"gossip"`
	Generation     int                `json:"generation,omitempty"`
	// Rotation has the next keys while they take the place of these.
	Rotation *RotationBundle `json:"rotation,omitempty"`
	// Certificates are the signed chains for the requests.
	Certificates map[Use][]byte `json:"certificates"`
	// Peers are those the joiner can reach at first.
	Peers []PeerAddress `json:"peers"`
	// Settings are the cluster-wide settings the joiner must know before it
	// has a replica (service and pod ranges, the domain).
	Settings map[string]string `json:"settings,omitempty"`
}

// PeerAddress says where a peer is and which key it has.
type PeerAddress struct {
	Name        member.Name     `json:"name"`
	ServerID    member.ServerID `json:"serverID"`
	Address     string          `json:"address"` // host:port
	Fingerprint string          `json:"fingerprint"`
}

// JoinKeys makes a key for each of JoinUses. They stay with the joiner.
func JoinKeys() (map[Use][]byte, error) {
	keys := make(map[Use][]byte)
	for _, use := range JoinUses() {
		key, err := newKey()
		if err != nil {
			return nil, err
		}
		if keys[use], err = keyPEM(key); err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// Requests makes a certificate request for each of the keys that [JoinKeys]
// made; see [Bundle.Pairs].
func Requests(name member.Name, keys map[Use][]byte) (map[Use][]byte, error) {
	requests := make(map[Use][]byte)
	for use, data := range keys {
		key, err := parseKey(data)
		if err != nil {
			return nil, err
		}
		t := &x509.CertificateRequest{Subject: pkix.Name{CommonName: string(name)}}
		der, err := x509.CreateCertificateRequest(rand.Reader, t, key)
		if err != nil {
			return nil, fmt.Errorf("make certificate request: %w", err)
		}
		requests[use] = pem.EncodeToMemory(&pem.Block{Type: csrBlock, Bytes: der})
	}
	return requests, nil
}

// RequestFingerprint is the hash of the key in a joiner's request for its peer
// certificate, or of a worker's only key, as the peer's record will hold it. It fails
// unless the joiner has proven to have the key.
func RequestFingerprint(requests map[Use][]byte) (string, error) {
	use := UsePeer
	if IsWorkerRequest(requests) {
		use = UseWorker
	}
	pub, err := requestKey(requests[use])
	if err != nil {
		return "", fmt.Errorf("certificate request %q: %w", use, err)
	}
	der, err := x509.MarshalPKIXPublicKey(pub)
	if err != nil {
		return "", fmt.Errorf("encode key: %w", err)
	}
	return peerid.Fingerprint(&x509.Certificate{RawSubjectPublicKeyInfo: der}), nil
}

// SignJoin signs a joiner's requests. Of each request only the key counts,
// and only after its holder has proven to have it: what the certificate says
// comes from m. Nothing is signed unless every request is in order.
func (k *Keyring) SignJoin(m Machine, requests map[Use][]byte, now time.Time) (map[Use][]byte, error) {
	pubs := make(map[Use]*ecdsa.PublicKey)
	for use, data := range requests {
		if !slices.Contains(JoinUses(), use) {
			return nil, fmt.Errorf("certificate request %q: a joining machine may not request it", use)
		}
		pub, err := requestKey(data)
		if err != nil {
			return nil, fmt.Errorf("certificate request %q: %w", use, err)
		}
		pubs[use] = pub
	}
	if pubs[UsePeer] == nil {
		return nil, errors.New("certificate request for the peer certificate is missing")
	}
	chains := make(map[Use][]byte)
	for use, pub := range pubs {
		a, t, err := certTemplate(use, m)
		if err != nil {
			return nil, err
		}
		if chains[use], err = k.signChain(a, t, pub, now); err != nil {
			return nil, err
		}
	}
	return chains, nil
}

func requestKey(data []byte) (*ecdsa.PublicKey, error) {
	b, _ := pem.Decode(data)
	if b == nil || b.Type != csrBlock {
		return nil, errors.New("not a certificate request in PEM")
	}
	req, err := x509.ParseCertificateRequest(b.Bytes)
	if err != nil {
		return nil, fmt.Errorf("parse: %w", err)
	}
	if err := req.CheckSignature(); err != nil {
		return nil, fmt.Errorf("check signature: %w", err)
	}
	pub, ok := req.PublicKey.(*ecdsa.PublicKey)
	if !ok || pub.Curve.Params().BitSize != 256 {
		return nil, errors.New("key is not ECDSA P-256")
	}
	return pub, nil
}

// Bundle packs the keyring for a joiner; the caller adds Certificates, Peers
// and Settings.
func (k *Keyring) Bundle() (Bundle, error) {
	b := Bundle{Cluster: k.Cluster, CAs: make(map[Authority]Pair), Sealing: k.Sealing, Gossip: k.Gossip, Generation: k.Generation}
	for a, ca := range k.CAs {
		p, err := ca.toPair()
		if err != nil {
			return Bundle{}, err
		}
		b.CAs[a] = p
	}
	var err error
	if k.Rotation != nil {
		if b.Rotation, err = k.Rotation.toBundle(); err != nil {
			return Bundle{}, err
		}
	}
	b.ServiceAccount, err = keyPEM(k.ServiceAccount)
	return b, err
}

// Keyring unpacks b's secrets and checks that they are whole.
func (b Bundle) Keyring() (*Keyring, error) {
	k := &Keyring{Cluster: b.Cluster, CAs: make(map[Authority]CA), Sealing: b.Sealing, Gossip: b.Gossip, Generation: b.Generation}
	for a, p := range b.CAs {
		ca, err := p.toCA()
		if err != nil {
			return nil, fmt.Errorf("authority %s: %w", a, err)
		}
		k.CAs[a] = ca
	}
	var err error
	if k.ServiceAccount, err = parseKey(b.ServiceAccount); err != nil {
		return nil, fmt.Errorf("service account: %w", err)
	}
	if b.Rotation != nil {
		if k.Rotation, err = b.Rotation.toRotation(); err != nil {
			return nil, err
		}
	}
	return k, k.checkComplete()
}

// Pairs joins the signed chains with the keys that [Requests] made.
func (b Bundle) Pairs(keys map[Use][]byte) (map[Use]Pair, error) {
	pairs := make(map[Use]Pair)
	for use, chain := range b.Certificates {
		p := Pair{Chain: chain, Key: keys[use]}
		if _, err := p.TLS(); err != nil {
			return nil, fmt.Errorf("certificate %s: %w", use, err)
		}
		pairs[use] = p
	}
	if _, ok := pairs[UsePeer]; !ok {
		return nil, errors.New("the reply contains no peer certificate")
	}
	return pairs, nil
}
