package engine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"sync"
	"time"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/semaphore"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

const (
	// findTimeout bounds the question who has an image.
	findTimeout = time.Second
	// resolveTimeout bounds the registry's answer before peers are asked for content. The
	// runtime asks the registry again and waits longer.
	resolveTimeout = 10 * time.Second
	// maxFetches bounds the layers of one image that are fetched at the same time.
	maxFetches = 2
	// maxReply bounds what a peer says of its images.
	maxReply = 1 << 20
	// partsKept is how long the parts of an image are kept whose transfer was cut off.
	partsKept = 3 * time.Hour
)

// Copies are the images that other peers have under one name.
type Copies struct {
	exchange *Exchange
	name     string // in full
	offers   map[string]copyOffer
	// own is when the image was imported that this machine has under the name; zero if
	// it has none, or pulled it.
	own time.Time
}

// Find asks all other peers for the image of that name. It returns nil if none has one,
// or only what this machine has under the name, too.
func (x *Exchange) Find(ctx context.Context, name string) *Copies {
	ref, err := reference.ParseDockerRef(name)
	if err != nil {
		return nil // the runtime says what is wrong with it
	}
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	c := &Copies{exchange: x, name: ref.String(), offers: map[string]copyOffer{}}
	var all sync.WaitGroup
	var mu sync.Mutex
	for _, peer := range x.cfg.Peers() {
		all.Go(func() {
			var offer copyOffer
			if err := x.askPeer(ctx, peer, "/image?name="+url.QueryEscape(c.name), &offer); err != nil {
				return // it has none, or does not answer
			}
			mu.Lock()
			defer mu.Unlock()
			c.offers[peer] = offer
		})
	}
	all.Wait()
	if len(c.offers) == 0 || c.compareOwn(ctx) != nil || len(c.offers) == 0 {
		return nil
	}
	return c
}

// compareOwn drops the offers of what this machine has under the same name. It fails if
// the runtime is not containerd, or does not run.
func (c *Copies) compareOwn(ctx context.Context) error {
	client, err := c.exchange.cfg.Engine.openContainerd()
	if err != nil {
		return err
	}
	defer client.Close()
	img, err := client.ImageService().Get(ctx, c.name)
	if errdefs.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("look up image %s: %w", c.name, err)
	}
	c.own = readImportTime(img)
	maps.DeleteFunc(c.offers, func(_ string, o copyOffer) bool { return o.Target.Digest == img.Target.Digest })
	return nil
}

// askPeer reads a peer's reply to a request into reply.
func (x *Exchange) askPeer(ctx context.Context, peer, path string, reply any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+peer+x.cfg.Prefix+path, nil)
	if err != nil {
		return err
	}
	res, err := x.client.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return errors.New(res.Status)
	}
	return json.NewDecoder(io.LimitReader(res.Body, maxReply)).Decode(reply)
}

// findImported returns the offer that was imported last, if it is newer than what this
// machine has.
func (c *Copies) findImported() (newest copyOffer) {
	newest.Imported = c.own
	for _, o := range c.offers {
		if o.Imported.After(newest.Imported) {
			newest = o
		}
	}
	return newest
}

// Imported reports whether the image was imported on a peer. It may be in no registry,
// or another one may be there under its name.
func (c *Copies) Imported() bool { return c.findImported().Target.Digest != "" }

// Take gets the imported image from the peers that have it, for all pods. It is kept as on
// the machine where it was imported: that one may be replaced.
func (c *Copies) Take(ctx context.Context) error {
	offer := c.findImported()
	e := c.exchange.cfg.Engine
	client, err := e.openContainerd()
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, release, err := c.fetchContent(ctx, client, offer.Target, true)
	if err != nil {
		return fmt.Errorf("get image %s from other peers: %w", c.name, err)
	}
	defer release()
	img := images.Image{Name: c.name, Target: offer.Target, Labels: map[string]string{
		pinnedLabel: "pinned", importedLabel: formatImportLabel(offer.Imported, offer.Target.Digest),
	}}
	if _, err = client.ImageService().Create(ctx, img); errdefs.IsAlreadyExists(err) {
		_, err = client.ImageService().Update(ctx, img, "target", "labels."+pinnedLabel, "labels."+importedLabel)
	}
	if err != nil {
		return fmt.Errorf("name image %s: %w", c.name, err)
	}
	return e.unpackImage(ctx, client, img)
}

// Prefetch gets the content that the registry has under the image's name from the peers
// that have the same, so that a pull with auth finds it. It does nothing if the registry
// does not open the image for auth. What it got is kept at least until release is called.
func (c *Copies) Prefetch(ctx context.Context, auth *runtimeapi.AuthConfig) (release func()) {
	x, nothing := c.exchange, func() {}
	target, err := x.cfg.Engine.resolveImage(ctx, c.name, auth)
	if err != nil {
		x.cfg.Log.DebugContext(ctx, "not requesting image from peers", "image", c.name, "err", err)
		return nothing
	}
	client, err := x.cfg.Engine.openContainerd()
	if err != nil {
		return nothing
	}
	_, unlease, err := c.fetchContent(ctx, client, target, false)
	if err != nil {
		x.cfg.Log.DebugContext(ctx, "cannot get image from peers", "image", c.name, "err", err)
		_ = client.Close() // only a connection
		return nothing
	}
	return func() {
		unlease()
		_ = client.Close()
	}
}

// fetchContent gets the content of target for this machine's platform from the peers
// that have it. containerd keeps it at least until release; fetched is the context for
// changes before that. patient is holderSet's.
func (c *Copies) fetchContent(ctx context.Context, client *containerd.Client, target ocispec.Descriptor, patient bool) (fetched context.Context, release func(), err error) {
	holders := &holderSet{exchange: c.exchange, patient: patient}
	for peer, o := range c.offers {
		if o.Target.Digest == target.Digest {
			holders.peers = append(holders.peers, peer)
		}
	}
	if len(holders.peers) == 0 {
		return nil, nil, errNoHolder
	}
	fetched, unlease, err := client.WithLease(ctx, leases.WithRandomID(), leases.WithExpiration(partsKept))
	if err != nil {
		return nil, nil, fmt.Errorf("keep content: %w", err)
	}
	release = func() { _ = unlease(context.WithoutCancel(fetched)) } // it expires
	store, platform := client.ContentStore(), platforms.Default()
	fetch := images.HandlerFunc(func(ctx context.Context, part ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		err := remotes.Fetch(ctx, store, holders, part)
		if err == nil || errdefs.IsAlreadyExists(err) {
			return nil, nil
		}
		if !errors.Is(err, errNoHolder) && ctx.Err() == nil {
			// What is wrong must not stay: the next transfer would go on with it.
			_ = store.Abort(ctx, remotes.MakeRefKey(ctx, part))
		}
		return nil, err
	})
	children := images.FilterPlatforms(images.SetChildrenLabels(store, images.ChildrenHandler(store)), platform)
	handler := images.Handlers(fetch, images.LimitManifests(children, platform, 1))
	if err := images.Dispatch(fetched, handler, semaphore.NewWeighted(maxFetches), target); err != nil {
		if !errors.Is(err, errNoHolder) && ctx.Err() == nil {
			release() // else the next attempt goes on with the parts
		}
		return nil, nil, err
	}
	return fetched, release, nil
}

// resolveImage asks the registry, or the mirrors that are configured for it, which
// content it has under a name for the holder of auth. nil is for everybody.
func (e *Engine) resolveImage(ctx context.Context, name string, auth *runtimeapi.AuthConfig) (ocispec.Descriptor, error) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	hostsDir := "/etc/containerd/certs.d" // another containerd's, by convention
	if e.Embedded() {
		hostsDir = e.makeSettings().RegistryHosts
	}
	hosts := config.ConfigureHosts(ctx, config.HostOptions{
		HostDir: config.HostDirFromRoot(hostsDir),
		Credentials: func(string) (user, secret string, err error) {
			if auth.GetUsername() == "" {
				return "", auth.GetIdentityToken(), nil
			}
			return auth.GetUsername(), auth.GetPassword(), nil
		},
	})
	_, target, err := docker.NewResolver(docker.ResolverOptions{Hosts: hosts}).Resolve(ctx, name)
	if err != nil {
		return ocispec.Descriptor{}, fmt.Errorf("resolve image %s: %w", name, err)
	}
	return target, nil
}
