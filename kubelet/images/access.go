package images

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"k8s.io/kubelet/config/v1beta1"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/internal/lib/statefile"
	"skein.dev/skein/kubelet/credentials"
)

// imageAccess records with which credentials images were pulled. A registry
// hands a private image only to some users, but once it is on the node the
// runtime gives it to every pod. So a pod may use it without asking the
// registry only if it has a credential that has opened it before. Whether that
// also holds for images that the kubelet did not pull is the policy's decision.
type imageAccess struct {
	path      string
	policy    v1beta1.ImagePullCredentialsVerificationPolicy
	allowlist []string

	mu     sync.Mutex // guards the fields below
	record accessRecord
}

// accessRecord is the content of the file in which the kubelet keeps this over
// restarts.
type accessRecord struct {
	// Pulling counts the running pulls by image name. 0 marks a pull that was
	// running when the kubelet ended: the image may be there, and it is not known
	// which credentials open it.
	Pulling map[string]int `json:"pulling,omitempty"`
	// Images has the pulled images by the runtime's id.
	Images map[string]*pulledImage `json:"images,omitempty"`
}

// pulledImage lists the repositories that an image was pulled from. One image
// may be in several, each with readers of its own.
type pulledImage struct {
	Repositories map[string]*readers `json:"repositories"`
	Changed      time.Time           `json:"changed"`
}

// readers are the credentials that open an image; Everybody is set for a public
// one.
type readers struct {
	Everybody bool     `json:"everybody,omitempty"`
	Keys      []string `json:"keys,omitempty"` // see registryCredential.accessKeys
}

// registryCredential is a login for a registry and where it came from.
type registryCredential struct {
	auth  *runtimeapi.AuthConfig
	owner string // a secret or a service account; "" for the node, whose logins all its pods have
}

// accessKeys returns two keys by which the credential is recognised: its
// owner, whose login may change, and a hash of its content, which a secret
// in another namespace may have too.
func (c registryCredential) accessKeys() []string {
	h := sha256.New()
	for _, s := range []string{c.auth.Username, c.auth.Password, c.auth.IdentityToken} {
		fmt.Fprintf(h, "%d %s", len(s), s)
	}
	return []string{c.owner, "sha256/" + hex.EncodeToString(h.Sum(nil))}
}

// loadRecord reads the file of an earlier kubelet.
func (a *imageAccess) loadRecord() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.record = accessRecord{}
	err := statefile.ReadIfExists(a.path, &a.record)
	if a.record.Pulling == nil {
		a.record.Pulling = map[string]int{}
	}
	for name := range a.record.Pulling {
		a.record.Pulling[name] = 0
	}
	if a.record.Images == nil {
		a.record.Images = map[string]*pulledImage{}
	}
	if err != nil {
		return fmt.Errorf("read image pull records: %w", err)
	}
	return nil
}

func (a *imageAccess) saveLocked() error {
	if err := atomicfile.MkdirAll(filepath.Dir(a.path), 0o750); err != nil {
		return fmt.Errorf("create directory: %w", err)
	}
	// Without the sync a power failure could leave an empty file, and all private
	// images would be free for every pod.
	if err := statefile.Write(a.path, a.record, statefile.Synced); err != nil {
		return fmt.Errorf("write image pull records: %w", err)
	}
	return nil
}

// beginPull records that a pull has begun. Each call needs one of endPull.
func (a *imageAccess) beginPull(name string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.record.Pulling[name]++
	return a.saveLocked()
}

// endPull records how a pull ended. by is the credential that opened the image,
// nil if none was needed; id is empty if the pull failed.
func (a *imageAccess) endPull(name, id string, by *registryCredential) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.record.Pulling[name]--; a.record.Pulling[name] <= 0 {
		delete(a.record.Pulling, name)
	}
	if id != "" {
		a.grantLocked(name, id, by)
	}
	return a.saveLocked()
}

func (a *imageAccess) grantLocked(name, id string, by *registryCredential) {
	img := a.record.Images[id]
	if img == nil {
		img = &pulledImage{Repositories: map[string]*readers{}}
		a.record.Images[id] = img
	}
	img.Changed = time.Now()
	r := img.Repositories[credentials.RepositoryOf(name)]
	if r == nil {
		r = &readers{}
		img.Repositories[credentials.RepositoryOf(name)] = r
	}
	if by == nil || by.owner == "" {
		r.Everybody, r.Keys = true, nil
		return
	}
	for _, k := range by.accessKeys() {
		if !r.Everybody && !slices.Contains(r.Keys, k) {
			r.Keys = append(r.Keys, k)
		}
	}
}

// allowsUse reports whether a pod may use an image on the node without asking
// the registry. bring returns the pod's credentials; it is called only if they
// matter.
func (a *imageAccess) allowsUse(name, id string, bring func() []registryCredential) bool {
	a.mu.Lock()
	img := a.record.Images[id]
	_, pulling := a.record.Pulling[name]
	var r *readers
	if img != nil {
		r = img.Repositories[credentials.RepositoryOf(name)]
	}
	a.mu.Unlock()
	switch {
	case a.policy == v1beta1.NeverVerify:
		return true
	case img == nil:
		return !pulling && a.allowsPreloaded(name)
	case r == nil:
		return false
	case r.Everybody:
		return true
	}
	for _, c := range bring() {
		for _, k := range c.accessKeys() {
			if slices.Contains(r.Keys, k) {
				return true
			}
		}
	}
	return false
}

// allowsPreloaded reports whether an image that the kubelet did not pull is free for all pods.
func (a *imageAccess) allowsPreloaded(name string) bool {
	if a.policy != v1beta1.NeverVerifyAllowlistedImages {
		return a.policy != v1beta1.AlwaysVerify
	}
	return slices.ContainsFunc(a.allowlist, func(pattern string) bool {
		if above, open := strings.CutSuffix(pattern, "/*"); open {
			return strings.HasPrefix(name, above+"/")
		}
		return pattern == credentials.RepositoryOf(name)
	})
}

// forgetRemoved drops the records of images that were not on the node at that
// time.
func (a *imageAccess) forgetRemoved(at time.Time, there map[string]bool) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	before := len(a.record.Images)
	for id, img := range a.record.Images {
		if !there[id] && img.Changed.Before(at) {
			delete(a.record.Images, id)
		}
	}
	if len(a.record.Images) == before {
		return nil
	}
	return a.saveLocked()
}
