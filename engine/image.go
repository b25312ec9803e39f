package engine

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

const (
	// namespace is the containerd namespace of CRI's images and containers.
	namespace   = "k8s.io"
	snapshotter = "overlayfs"
	// pinnedLabel marks an image as pinned for containerd's CRI plugin.
	pinnedLabel = "io.cri-containerd.pinned"
	// pollPeriod is the period of checks while waiting for containerd.
	pollPeriod = 20 * time.Millisecond
	// listedWithin bounds the wait for CRI to know an image that is unpacked.
	listedWithin = 2 * time.Minute
)

// Image is an image in the engine.
type Image struct {
	ID    string   `json:"id"`    // digest of its configuration, "sha256:..."
	Names []string `json:"names"` // "registry/path:tag", sorted; empty for an untagged one
	Size  uint64   `json:"size"`  // bytes in the content store
}

// Import loads the images of a tar archive, in OCI layout or from docker save,
// and unpacks them. It returns their full names once the kubelet can use them.
// It reads r to its end.
func (e *Engine) Import(ctx context.Context, r io.Reader) ([]string, error) {
	client, err := e.openContainerd()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	if _, err := client.Version(ctx); err != nil {
		if !e.Embedded() {
			return nil, fmt.Errorf("import images through %s: %w: %w", e.Endpoint(), ErrExternal, err)
		}
		return nil, fmt.Errorf("reach containerd at %s: %w", e.Endpoint(), err)
	}
	imported, err := importArchive(ctx, client, r)
	if err != nil {
		return nil, fmt.Errorf("import images: %w", err)
	}
	var names []string
	now := time.Now()
	for _, img := range imported {
		img.Labels = map[string]string{importedLabel: formatImportLabel(now, img.Target.Digest)}
		if _, err := client.ImageService().Update(ctx, img, "labels."+importedLabel); err != nil {
			return nil, fmt.Errorf("mark image %s: %w", img.Name, err)
		}
		if err := e.unpackImage(ctx, client, img); err != nil {
			return nil, err
		}
		names = append(names, img.Name)
	}
	slices.Sort(names)
	return names, nil
}

// unpackImage makes an image ready for containers, and waits until CRI knows it.
func (e *Engine) unpackImage(ctx context.Context, client *containerd.Client, img images.Image) error {
	if err := containerd.NewImage(client, img).Unpack(ctx, snapshotter); err != nil {
		return fmt.Errorf("unpack image %s: %w", img.Name, err)
	}
	return e.waitImage(ctx, img.Name)
}

// waitImage waits until CRI knows the image. containerd tells its CRI plugin by
// an event, which comes a moment after the import.
func (e *Engine) waitImage(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, listedWithin)
	defer cancel()
	for {
		id, err := e.imageID(ctx, name)
		if err != nil || id != "" {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for image %s: %w", name, ctx.Err())
		case <-time.After(pollPeriod):
		}
	}
}

// imageID returns the image's ID, or "" if the engine does not have it.
func (e *Engine) imageID(ctx context.Context, name string) (id string, err error) {
	err = e.withImageService(func(c runtimeapi.ImageServiceClient) error {
		reply, err := c.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: name}})
		if err != nil {
			return fmt.Errorf("look up image %s: %w", name, err)
		}
		id = reply.GetImage().GetId()
		return nil
	})
	return id, err
}

// List returns the engine's images sorted by first name, then by ID.
func (e *Engine) List(ctx context.Context) (images []Image, err error) {
	err = e.withImageService(func(c runtimeapi.ImageServiceClient) error {
		reply, err := c.ListImages(ctx, &runtimeapi.ListImagesRequest{})
		if err != nil {
			return fmt.Errorf("list images: %w", err)
		}
		for _, i := range reply.GetImages() {
			images = append(images, fromCRIImage(i))
		}
		return nil
	})
	slices.SortFunc(images, func(a, b Image) int {
		return cmp.Or(slices.Compare(a.Names, b.Names), cmp.Compare(a.ID, b.ID))
	})
	return images, err
}

// fromCRIImage converts an image from CRI's form.
func fromCRIImage(i *runtimeapi.Image) Image {
	names := append([]string{}, i.GetRepoTags()...) // never null in JSON
	slices.Sort(names)
	return Image{ID: i.GetId(), Names: names, Size: i.GetSize()}
}
