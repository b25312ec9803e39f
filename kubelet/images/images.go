// Package images pulls images by their policies, and keeps private images from
// pods that may not pull them.
//
// Its invariant: a pod uses an image only if the policy, the registry or an
// earlier pull with the same credentials allows it.
package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"k8s.io/kubelet/config/v1beta1"

	"skein.dev/skein/kubelet/credentials"
	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/spec"
)

// Config of a [Puller].
type Config struct {
	Runtime *cri.Client
	Secrets Secrets
	// Keyring has the node's own logins; may be nil.
	Keyring *credentials.Keyring
	// Peers may be nil.
	Peers Peers
	// RecordFile keeps with which credentials images were pulled.
	RecordFile string
	// MaxParallel bounds the pulls that run at the same time; 0 means one.
	MaxParallel int
	// QPS bounds the pulls that begin in a second, after the first Burst; 0 means no
	// bound. A pull waits for its turn.
	QPS, Burst int
	// Verification says for which images on the node a pod needs credentials, and Allowlist
	// has the exceptions of NeverVerifyAllowlistedImages. "" is NeverVerifyPreloadedImages.
	Verification v1beta1.ImagePullCredentialsVerificationPolicy
	Allowlist    []string
}

// Puller pulls images according to their pull policies.
type Puller struct {
	runtime *cri.Client
	secrets Secrets
	keyring *credentials.Keyring
	peers   Peers
	access  *imageAccess
	slots   chan struct{}
	turns   *rate.Limiter
}

// Secrets reads image pull secrets.
type Secrets interface {
	Secret(ctx context.Context, namespace, name string) (*corev1.Secret, error)
}

// Peers are the other machines that may have an image.
type Peers interface {
	// Find returns what the others have under that name and this machine has not, or
	// nil.
	Find(ctx context.Context, name string) Copies
}

// Copies are the images that other machines have under one name.
type Copies interface {
	// Imported reports whether the image was imported by hand. Then it is everybody's,
	// and the registry need not have it.
	Imported() bool
	// Take gets the imported image; the runtime has it afterwards.
	Take(ctx context.Context) error
	// Prefetch gets the content that the registry opens for auth (nil: for everybody) and
	// that the others have, so that the runtime's pull finds it. It fails silently.
	// release is called after the pull.
	Prefetch(ctx context.Context, auth *runtimeapi.AuthConfig) (release func())
}

// New returns a puller. Load must be called before it is used.
func New(cfg Config) *Puller {
	p := &Puller{
		runtime: cfg.Runtime, secrets: cfg.Secrets, keyring: cfg.Keyring, peers: cfg.Peers, slots: make(chan struct{}, max(cfg.MaxParallel, 1)),
		access: &imageAccess{path: cfg.RecordFile, policy: cfg.Verification, allowlist: cfg.Allowlist},
		turns:  rate.NewLimiter(rate.Inf, 0),
	}
	if cfg.QPS > 0 {
		p.turns = rate.NewLimiter(rate.Limit(cfg.QPS), max(cfg.Burst, 1))
	}
	return p
}

// Load reads the records of an earlier kubelet. After an error the puller works
// on, without them.
func (p *Puller) Load() error { return p.access.loadRecord() }

// Forget drops the records of images that were not on the node at that time;
// there has the ids of those that were.
func (p *Puller) Forget(at time.Time, there map[string]bool) error {
	return p.access.forgetRemoved(at, there)
}

// Image is an image that the runtime has, with the user that it runs as.
type Image struct {
	ID   string
	User spec.ImageUser
}

// Error is a failed pull with the waiting reason that the container's
// status shows.
type Error struct {
	Reason string
	err    error
}

// Error implements error.
func (e *Error) Error() string { return e.err.Error() }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.err }

// effectivePullPolicy returns the container's pull policy. Without one, images
// tagged :latest are always pulled and others if they are missing.
func effectivePullPolicy(c *corev1.Container) corev1.PullPolicy {
	if c.ImagePullPolicy != "" {
		return c.ImagePullPolicy
	}
	name := c.Image[strings.LastIndex(c.Image, "/")+1:]
	if strings.Contains(name, "@") || (strings.Contains(name, ":") && !strings.HasSuffix(name, ":latest")) {
		return corev1.PullIfNotPresent
	}
	return corev1.PullAlways
}

// Ensure returns the container's image and pulls it if the policy asks for
// that (upstream: EnsureImageExists). A private image that another pod has
// pulled counts as missing for a pod whose secrets do not open it.
func (p *Puller) Ensure(ctx context.Context, pod *corev1.Pod, c *corev1.Container, event func(kind, reason, note string)) (Image, *Error) {
	img, err := p.findImage(ctx, c.Image)
	if err != nil {
		event(corev1.EventTypeWarning, "InspectFailed", err.Error())
		return Image{}, &Error{"ImageInspectError", err}
	}
	var lacking error
	bring := sync.OnceValue(func() (all []registryCredential) {
		all, lacking = p.findCredentials(ctx, pod, c.Image)
		return all
	})
	switch pol := effectivePullPolicy(c); {
	case img != nil && pol != corev1.PullAlways && p.access.allowsUse(c.Image, img.Id, bring):
		event(corev1.EventTypeNormal, "Pulled", fmt.Sprintf("Container image %q already present on machine and can be accessed by the pod", c.Image))
		return newImage(img), nil
	case pol == corev1.PullNever:
		err := fmt.Errorf("Container image %q is not present with pull policy of Never", c.Image) //nolint:staticcheck // what upstream says
		event(corev1.EventTypeWarning, "ErrImageNeverPull", err.Error())
		return Image{}, &Error{lifecycle.ReasonErrImageNeverPull, err}
	}
	event(corev1.EventTypeNormal, "Pulling", fmt.Sprintf("Pulling image %q", c.Image))
	start := time.Now()
	// An image that was imported elsewhere counts as one that this machine has, as far as
	// the policy lets it use such images at all.
	useImported := img == nil && effectivePullPolicy(c) != corev1.PullAlways
	if img, err = p.pullImage(ctx, c.Image, bring(), useImported); err != nil {
		if lacking != nil {
			err = fmt.Errorf("%w; %w", err, lacking)
		}
		event(corev1.EventTypeWarning, "Failed", fmt.Sprintf("Failed to pull image %q: %v", c.Image, err))
		return Image{}, &Error{lifecycle.ReasonErrImagePull, err}
	}
	event(corev1.EventTypeNormal, "Pulled", fmt.Sprintf("Successfully pulled image %q in %s. Image size: %d bytes.",
		c.Image, time.Since(start).Round(time.Millisecond), img.Size))
	return newImage(img), nil
}

// newImage converts the runtime's image. An image that names no user runs
// as root.
func newImage(i *runtimeapi.Image) Image {
	out := Image{ID: i.Id, User: spec.ImageUser{Name: i.Username}}
	switch {
	case i.Uid != nil:
		out.User.UID = &i.Uid.Value
	case i.Username == "":
		root := int64(0)
		out.User.UID = &root
	}
	return out
}

// findImage returns the runtime's image of that name, or nil.
func (p *Puller) findImage(ctx context.Context, ref string) (*runtimeapi.Image, error) {
	r, err := p.runtime.Images.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: ref}})
	if err != nil {
		if cri.IsNotFound(err) {
			return nil, nil
		}
		return nil, fmt.Errorf("failed to inspect image %q: %s", ref, cri.ErrorMessage(err))
	}
	return r.Image, nil
}

// pullImage pulls an image and records which credentials opened it.
func (p *Puller) pullImage(ctx context.Context, ref string, bring []registryCredential, useImported bool) (img *runtimeapi.Image, err error) {
	select {
	case p.slots <- struct{}{}:
		defer func() { <-p.slots }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err := p.turns.Wait(ctx); err != nil {
		return nil, err
	}
	if err := p.access.beginPull(ref); err != nil {
		return nil, err
	}
	var copies Copies
	if p.peers != nil {
		copies = p.peers.Find(ctx, ref)
	}
	var by *registryCredential
	if useImported && copies != nil && copies.Imported() {
		err = copies.Take(ctx)
	} else {
		by, err = p.tryCredentials(ctx, ref, bring, copies)
	}
	if err == nil {
		img, err = p.findImage(ctx, ref)
	}
	if err == nil && img == nil {
		err = errors.New("image is gone right after its pull")
	}
	id := ""
	if err == nil {
		id = img.Id
	}
	return img, errors.Join(err, p.access.endPull(ref, id, by))
}

// tryCredentials pulls with each credential that fits the registry, then
// without any. It returns the credential that was accepted, nil if none was
// needed. What other machines have of the image does not come from the registry.
func (p *Puller) tryCredentials(ctx context.Context, ref string, bring []registryCredential, copies Copies) (*registryCredential, error) {
	var last error
	for i := range len(bring) + 1 {
		var by *registryCredential
		req := &runtimeapi.PullImageRequest{Image: &runtimeapi.ImageSpec{Image: ref}}
		if i < len(bring) {
			by = &bring[i]
			req.Auth = by.auth
		}
		release := func() {}
		if copies != nil {
			release = copies.Prefetch(ctx, req.GetAuth())
		}
		_, err := p.runtime.Images.PullImage(ctx, req)
		release()
		if err == nil {
			return by, nil
		}
		last = errors.New(cri.ErrorMessage(err))
	}
	return nil, last
}

// findCredentials returns the credentials of a pod for an image: its own, then the node's.
// The error says which of the node's could not be had.
func (p *Puller) findCredentials(ctx context.Context, pod *corev1.Pod, ref string) ([]registryCredential, error) {
	out := p.readPullSecrets(ctx, pod, ref)
	if p.keyring == nil {
		return out, nil
	}
	logins, err := p.keyring.FindLogins(ctx, pod, ref)
	for _, l := range logins {
		c := registryCredential{auth: l.Auth}
		if l.Account != "" {
			c.owner = "serviceaccount/" + string(l.Account)
		}
		out = append(out, c)
	}
	return out, err
}

// readPullSecrets returns the credentials in the pod's pull secrets that fit
// the image. Missing and malformed secrets are skipped: the pull that fails
// without them reports what is wrong.
func (p *Puller) readPullSecrets(ctx context.Context, pod *corev1.Pod, ref string) []registryCredential {
	var out []registryCredential
	for _, s := range pod.Spec.ImagePullSecrets {
		sec, err := p.secrets.Secret(ctx, pod.Namespace, s.Name)
		if err != nil {
			continue
		}
		var cfg credentials.DockerConfig
		if b := sec.Data[corev1.DockerConfigJsonKey]; len(b) > 0 {
			err = json.Unmarshal(b, &cfg)
		} else if b := sec.Data[corev1.DockerConfigKey]; len(b) > 0 {
			err = json.Unmarshal(b, &cfg.Auths)
		}
		if err != nil {
			continue
		}
		for _, auth := range cfg.FindLogins(ref) {
			out = append(out, registryCredential{auth, "secret/" + string(sec.UID)})
		}
	}
	return out
}
