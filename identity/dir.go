package identity

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/internal/lib/statefile"
)

// Dir is the directory that holds a peer's keyring and certificates:
//
//	cluster.json          id and incarnation
//	ca-<authority>.pem    certificate and key of an authority
//	service-account.pem   the key that signs service account tokens
//	secrets.json          sealing and gossip keys
//	rotation.json         the next keys, while they take the place of these
//	<use>.pem             certificate chain and key of this peer
//
// The directory is 0700, its files are 0600, and each is replaced by rename.
type Dir string

const (
	clusterFile        = "cluster.json"
	serviceAccountFile = "service-account.pem"
	secretsFile        = "secrets.json"
)

type secrets struct {
	Sealing []SealingKey `json:"sealing"`
	Gossip  [][]byte     `json:"gossip"`
	// Generation is that of the keyring.
	Generation int `json:"generation,omitempty"`
}

// Exists reports whether a keyring has been created in d.
func (d Dir) Exists() (bool, error) {
	_, err := os.Stat(filepath.Join(string(d), clusterFile))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("look for keyring: %w", err)
	}
	return true, nil
}

// Create writes k as a new directory, whole or not at all. It fails with
// fs.ErrExist if there is a keyring already.
func (d Dir) Create(k *Keyring) error {
	if err := k.checkComplete(); err != nil {
		return err
	}
	if ok, err := d.Exists(); err != nil {
		return err
	} else if ok {
		return fmt.Errorf("create keyring in %s: %w", string(d), fs.ErrExist)
	}
	if err := atomicfile.MkdirAll(filepath.Dir(string(d)), 0o755); err != nil {
		return fmt.Errorf("create keyring: %w", err)
	}
	tmp, err := os.MkdirTemp(filepath.Dir(string(d)), filepath.Base(string(d))+".new-")
	if err != nil {
		return fmt.Errorf("create keyring: %w", err)
	}
	defer func() { _ = os.RemoveAll(tmp) }()
	if err := Dir(tmp).writeKeyring(k); err != nil {
		return err
	}
	// An empty directory of that name may have been left by a failed start.
	if err := os.Remove(string(d)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("create keyring: %w", err)
	}
	if err := atomicfile.Rename(tmp, string(d)); err != nil {
		return fmt.Errorf("create keyring: %w", err)
	}
	return nil
}

func (d Dir) writeKeyring(k *Keyring) error {
	for _, a := range Authorities() {
		if err := d.writeAuthority(k, a); err != nil {
			return err
		}
	}
	sa, err := keyPEM(k.ServiceAccount)
	if err != nil {
		return err
	}
	if err := d.replaceFile(serviceAccountFile, sa); err != nil {
		return err
	}
	if err := d.writeJSON(secretsFile, secrets{Sealing: k.Sealing, Gossip: k.Gossip, Generation: k.Generation}); err != nil {
		return err
	}
	if k.Rotation != nil { // a joiner's, or a backup's
		b, err := k.Rotation.toBundle()
		if err != nil {
			return err
		}
		if err := d.writeJSON(rotationFile, b); err != nil {
			return err
		}
	}
	return d.writeJSON(clusterFile, k.Cluster)
}

// writeAuthority writes certificate and key of a, and behind them the certificate of the
// authority that is trusted beside it.
func (d Dir) writeAuthority(k *Keyring, a Authority) error {
	p, err := k.CAs[a].toPair()
	if err != nil {
		return err
	}
	p.Chain = k.CAPEM(a)
	name := "ca-" + string(a) + ".pem"
	if old, err := d.readFile(name); err == nil && bytes.Equal(old, p.PEM()) {
		return nil
	}
	return d.replaceFile(name, p.PEM())
}

// Load reads the keyring. It fails with fs.ErrNotExist if there is none.
func (d Dir) Load() (*Keyring, error) {
	k := &Keyring{CAs: make(map[Authority]CA)}
	if err := d.readJSON(clusterFile, &k.Cluster); err != nil {
		return nil, err
	}
	for _, a := range Authorities() {
		data, err := d.readFile("ca-" + string(a) + ".pem")
		if err != nil {
			return nil, err
		}
		p, err := ParsePair(data)
		if err != nil {
			return nil, fmt.Errorf("authority %s: %w", a, err)
		}
		if k.CAs[a], err = p.toCA(); err != nil {
			return nil, fmt.Errorf("authority %s: %w", a, err)
		}
	}
	data, err := d.readFile(serviceAccountFile)
	if err != nil {
		return nil, err
	}
	if k.ServiceAccount, err = parseKey(data); err != nil {
		return nil, fmt.Errorf("service account: %w", err)
	}
	var s secrets
	if err := d.readJSON(secretsFile, &s); err != nil {
		return nil, err
	}
	k.Sealing, k.Gossip, k.Generation = s.Sealing, s.Gossip, s.Generation
	if err := k.checkComplete(); err != nil {
		return nil, err
	}
	return d.loadRotation(k)
}

// loadRotation adds the rotation under way to k, and completes a step that was cut off.
func (d Dir) loadRotation(k *Keyring) (*Keyring, error) {
	var b RotationBundle
	if err := d.readJSON(rotationFile, &b); errors.Is(err, fs.ErrNotExist) {
		return k, nil
	} else if err != nil {
		return nil, err
	}
	r, err := b.toRotation()
	if err != nil {
		return nil, err
	}
	return k.WithRotation(*r), d.finishRotation(k, *r)
}

// ReadCluster returns the cluster's id and incarnation. Unlike [Dir.Load] it never writes, so it may be
// called while the peer runs.
func (d Dir) ReadCluster() (Cluster, error) {
	var c Cluster
	err := d.readJSON(clusterFile, &c)
	return c, err
}

// SetCluster replaces the cluster's id and incarnation, after a recovery.
func (d Dir) SetCluster(c Cluster) error { return d.writeJSON(clusterFile, c) }

// Pair reads this peer's certificate for use.
func (d Dir) Pair(use Use) (Pair, error) {
	data, err := d.readFile(string(use) + ".pem")
	if err != nil {
		return Pair{}, err
	}
	p, err := ParsePair(data)
	if err != nil {
		return Pair{}, fmt.Errorf("certificate %s: %w", use, err)
	}
	return p, nil
}

// Put writes this peer's certificate for use.
func (d Dir) Put(use Use, p Pair) error { return d.replaceFile(string(use)+".pem", p.PEM()) }

// Path is the file that holds certificate and key for use.
func (d Dir) Path(use Use) string { return filepath.Join(string(d), string(use)+".pem") }

// CAPath is the file that holds the certificate, and the key, of a.
func (d Dir) CAPath(a Authority) string { return filepath.Join(string(d), "ca-"+string(a)+".pem") }

// Ensure issues what is missing, is [Due], or no longer says what it must (an
// address has changed), and returns all certificates and which of them are new.
// A renewed certificate keeps its key, because the mesh knows peers by it, but for the last
// step after a theft. With an error that
// wraps [ErrNotKept] all are there, but some only in memory.
func (d Dir) Ensure(k *Keyring, m Machine, now time.Time) (all map[Use]Pair, renewed []Use, err error) {
	all = make(map[Use]Pair)
	var notKept error
	for _, use := range Uses() {
		have, err := d.Pair(use)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, nil, err
		}
		if err == nil && k.isPairUpToDate(use, m, have, now) {
			all[use] = have
			continue
		}
		old := have
		if a, _, err := certTemplate(use, m); err == nil && len(have.Key) > 0 {
			if leaf, err := have.Leaf(); err == nil && k.needsNewKey(a, leaf) {
				old = Pair{}
			}
		}
		p, err := k.Renew(use, m, old, now)
		if err != nil {
			return nil, nil, err
		}
		if err := d.Put(use, p); err != nil {
			if len(have.Key) == 0 {
				return nil, nil, err
			}
			notKept = errors.Join(notKept, err)
		}
		all[use] = p
		renewed = append(renewed, use)
	}
	if notKept != nil {
		return all, renewed, fmt.Errorf("%w: %w", ErrNotKept, notKept)
	}
	return all, renewed, nil
}

// ErrNotKept says that certificates could not be written: the disk may be full.
var ErrNotKept = errors.New("cannot save renewed certificates to disk")

// Renew makes m's certificate for use around the key of old, or around a new
// key if old is empty.
func (k *Keyring) Renew(use Use, m Machine, old Pair, now time.Time) (Pair, error) {
	var key *ecdsa.PrivateKey
	var err error
	if len(old.Key) == 0 {
		key, err = newKey()
	} else {
		key, err = parseKey(old.Key)
	}
	if err != nil {
		return Pair{}, err
	}
	return k.issueFor(use, m, key, now)
}

// Due reports whether a certificate is to be renewed: half through its life, and before
// it begins, when it was issued by a clock that ran ahead.
func Due(c *x509.Certificate, now time.Time) bool {
	return now.Before(c.NotBefore) || !now.Before(c.NotBefore.Add(c.NotAfter.Sub(c.NotBefore)/2))
}

func (k *Keyring) isPairUpToDate(use Use, m Machine, p Pair, now time.Time) bool {
	leaf, err := p.Leaf()
	if err != nil || Due(leaf, now) {
		return false
	}
	a, want, err := certTemplate(use, m)
	if err != nil || leaf.CheckSignatureFrom(k.Signer(a).Cert) != nil {
		return false
	}
	return leaf.Subject.CommonName == want.Subject.CommonName &&
		slices.Equal(leaf.DNSNames, want.DNSNames) &&
		slices.EqualFunc(leaf.IPAddresses, want.IPAddresses, net.IP.Equal) &&
		slices.Equal(leaf.Subject.Organization, want.Subject.Organization) &&
		len(leaf.URIs) == len(want.URIs) && (len(want.URIs) == 0 || leaf.URIs[0].String() == want.URIs[0].String())
}

func (d Dir) readFile(name string) ([]byte, error) {
	data, err := os.ReadFile(filepath.Join(string(d), name))
	if err != nil {
		return nil, fmt.Errorf("read keyring: %w", err)
	}
	return data, nil
}

func (d Dir) readJSON(name string, into any) error {
	if err := statefile.Read(filepath.Join(string(d), name), into); err != nil {
		return fmt.Errorf("read keyring: %w", err)
	}
	return nil
}

func (d Dir) writeJSON(name string, v any) error {
	path := filepath.Join(string(d), name)
	if err := statefile.Write(path, v, statefile.Synced|statefile.Indented|statefile.FinalNewline); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

func (d Dir) removeFile(name string) error {
	if err := atomicfile.Remove(filepath.Join(string(d), name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("write keyring: %w", err)
	}
	return nil
}

// replaceFile replaces a file so that after a crash it is either the old or the new one.
func (d Dir) replaceFile(name string, data []byte) error {
	path := filepath.Join(string(d), name)
	if err := atomicfile.WriteSynced(path, data, 0o600); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}
