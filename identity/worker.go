package identity

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/member"
)

// The certificates of a worker. Both are around one key: by its hash the mesh has the
// worker on record, so that a renewal needs no other proof.
const (
	UseWorker       Use = "worker"        // client: the node towards the API
	UseWorkerServer Use = "worker-server" // the node API's server, and the guard's
)

// WorkerPath is the API path for workers, which show their certificate there, expired or
// not: GET upgrades to a connection of package presence, POST renews the certificates and
// returns a WorkerBundle, DELETE takes the worker out of the mesh.
const WorkerPath = "/mesh/v1/worker"

// workerUses returns the uses of a worker's certificates.
func workerUses() []Use { return []Use{UseWorker, UseWorkerServer} }

// workerAuthorities are those whose certificates a worker has: it checks API servers, peers
// that ask its guard, and clients of its node API.
func workerAuthorities() []Authority { return []Authority{Serving, Peers, Clients} }

// WorkerBundle is all that a worker gets of the mesh's keyring: certificates, and no key.
type WorkerBundle struct {
	Cluster Cluster `json:"cluster"`
	// Authorities are the certificates of those that a worker checks others by, in PEM.
	Authorities map[Authority][]byte `json:"authorities"`
	// Certificates are the signed chains around the worker's own key.
	Certificates map[Use][]byte `json:"certificates"`
	// Peers are the full peers.
	Peers []PeerAddress `json:"peers,omitempty"`
	// Settings are the cluster-wide settings, and the worker's own range of pod addresses.
	Settings map[string]string `json:"settings,omitempty"`
}

// NewWorkerKey makes the key of a worker, which stays with it.
func NewWorkerKey() (map[Use][]byte, error) {
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	data, err := keyPEM(key)
	return map[Use][]byte{UseWorker: data}, err
}

// IsWorkerRequest reports whether a joiner that sends requests is to become a worker.
func IsWorkerRequest(requests map[Use][]byte) bool {
	return len(requests[UseWorker]) > 0 && len(requests) == 1
}

// CheckWorkerName refuses a name that API servers have. The authority that signs their
// certificates signs workers', which have the worker's name: it would pass for one of them.
func CheckWorkerName(name member.Name) error {
	if slices.Contains(apiDNSNames(Machine{}), string(name)) {
		return fmt.Errorf("worker name %q: it is reserved for API servers", name)
	}
	return nil
}

// SignWorker makes the certificates of the worker m around the key in request. Of the
// request only the key counts.
func (k *Keyring) SignWorker(m Machine, request []byte, now time.Time) (WorkerBundle, error) {
	b := WorkerBundle{Cluster: k.Cluster, Authorities: map[Authority][]byte{}, Certificates: map[Use][]byte{}}
	if err := CheckWorkerName(m.Name); err != nil {
		return b, err
	}
	pub, err := requestKey(request)
	if err != nil {
		return b, fmt.Errorf("certificate request %q: %w", UseWorker, err)
	}
	for _, use := range workerUses() {
		a, t, err := certTemplate(use, m)
		if err != nil {
			return b, err
		}
		if b.Certificates[use], err = k.signChain(a, t, pub, now); err != nil {
			return b, err
		}
	}
	for _, a := range workerAuthorities() {
		b.Authorities[a] = k.workerCAPEM(a)
	}
	return b, nil
}

// workerCAPEM returns the certificates of the authority a with the signing one first. So
// workers see each step of a rotation, and ask for new certificates.
func (k *Keyring) workerCAPEM(a Authority) []byte {
	signer := k.Signer(a).Cert
	return encodeCerts(appendNew([]*x509.Certificate{signer}, k.Trusted(a), (*x509.Certificate).Equal))
}

// HashAuthorities tells the authorities that workers check others by, and are certified by,
// from those of another time.
func (k *Keyring) HashAuthorities() string {
	all := map[Authority][]byte{}
	for _, a := range workerAuthorities() {
		all[a] = k.workerCAPEM(a)
	}
	return hashAuthorities(all)
}

func hashAuthorities(all map[Authority][]byte) string {
	h := sha256.New()
	for _, a := range workerAuthorities() {
		_, _ = fmt.Fprintf(h, "%s\n%s", a, all[a]) // cannot fail
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// WorkerKeys are what a worker has on its disk to prove itself and to check others.
type WorkerKeys struct {
	Cluster     Cluster
	Authorities map[Authority][]byte // PEM
	Pairs       map[Use]Pair
}

// HashAuthorities is [Keyring.HashAuthorities] of the authorities that the worker knows.
func (w *WorkerKeys) HashAuthorities() string { return hashAuthorities(w.Authorities) }

// TrustsSame reports whether w has the same authorities as other, whichever of them sign.
func (w *WorkerKeys) TrustsSame(other *WorkerKeys) bool {
	return !slices.ContainsFunc(workerAuthorities(), func(a Authority) bool {
		now, before := x509.NewCertPool(), x509.NewCertPool()
		now.AppendCertsFromPEM(w.Authorities[a])
		before.AppendCertsFromPEM(other.Authorities[a])
		return !now.Equal(before)
	})
}

// PutWorker writes what a worker got from the mesh beside its own key. After a crash in
// between the certificates of before are there, or the new ones: both are good.
func (d Dir) PutWorker(b WorkerBundle, key []byte) (*WorkerKeys, error) {
	w := &WorkerKeys{Cluster: b.Cluster, Authorities: b.Authorities, Pairs: map[Use]Pair{}}
	for _, use := range workerUses() {
		p := Pair{Chain: b.Certificates[use], Key: key}
		if _, err := p.TLS(); err != nil {
			return nil, fmt.Errorf("certificate %s: %w", use, err)
		}
		w.Pairs[use] = p
	}
	for _, a := range workerAuthorities() {
		if _, err := parseCerts(b.Authorities[a]); err != nil {
			return nil, fmt.Errorf("authority %s: %w", a, err)
		}
	}
	if b.Cluster.ID == "" {
		return nil, errors.New("the reply contains no cluster id")
	}
	if err := atomicfile.MkdirAll(string(d), 0o700); err != nil {
		return nil, fmt.Errorf("write keys: %w", err)
	}
	for _, a := range workerAuthorities() {
		if err := d.replaceFile(filepath.Base(d.CAPath(a)), b.Authorities[a]); err != nil {
			return nil, err
		}
	}
	for use, p := range w.Pairs {
		if err := d.Put(use, p); err != nil {
			return nil, err
		}
	}
	if err := d.writeJSON(clusterFile, b.Cluster); err != nil {
		return nil, err
	}
	return w, nil
}

// LoadWorker reads what PutWorker has written.
func (d Dir) LoadWorker() (*WorkerKeys, error) {
	w := &WorkerKeys{Authorities: map[Authority][]byte{}, Pairs: map[Use]Pair{}}
	if err := d.readJSON(clusterFile, &w.Cluster); err != nil {
		return nil, err
	}
	for _, a := range workerAuthorities() {
		data, err := d.readFile(filepath.Base(d.CAPath(a)))
		if err != nil {
			return nil, err
		}
		w.Authorities[a] = data
	}
	for _, use := range workerUses() {
		p, err := d.Pair(use)
		if err != nil {
			return nil, err
		}
		w.Pairs[use] = p
	}
	return w, nil
}
