package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// The errors of images that callers branch on.
var (
	// ErrNoImage is returned for an image that the engine does not have.
	ErrNoImage    = errors.New("the engine has no such image")
	ErrImageInUse = errors.New("the image is in use")
	// ErrNotServed is returned if the registry answers, but does not serve the
	// image without a login, or at all.
	ErrNotServed = errors.New("the image does not exist in the registry, or requires a login")
)

// progressPeriod is the period of a pull's progress reports.
const progressPeriod = 500 * time.Millisecond

// Progress is the progress of a pull in bytes. Total grows while containerd
// discovers further layers.
type Progress struct{ Have, Total int64 }

// Pull pulls an image as the kubelet does, and returns its ID. Meanwhile it
// calls report, one call at a time. Runtimes other than containerd report
// nothing.
func (e *Engine) Pull(ctx context.Context, name string, report func(Progress)) (id string, err error) {
	err = e.withImageService(func(c runtimeapi.ImageServiceClient) error {
		watching, stop := context.WithCancel(ctx)
		watched := make(chan struct{})
		go func() { defer close(watched); e.reportPullProgress(watching, report) }()
		defer func() { stop(); <-watched }()
		reply, err := c.PullImage(ctx, &runtimeapi.PullImageRequest{Image: &runtimeapi.ImageSpec{Image: name}})
		if err != nil {
			return fmt.Errorf("pull image %s: %w", name, withoutGRPCPrefix(err))
		}
		id = reply.GetImageRef()
		return nil
	})
	return id, err
}

// withoutGRPCPrefix returns a runtime's error without gRPC's prefix.
func withoutGRPCPrefix(err error) error {
	said := errors.New(status.Convert(err).Message())
	if slices.Contains([]codes.Code{codes.NotFound, codes.PermissionDenied, codes.Unauthenticated}, status.Code(err)) {
		return fmt.Errorf("%w: %w", ErrNotServed, said)
	}
	return said
}

// reportPullProgress reports containerd's downloads until ctx ends. Those that began
// earlier belong to other pulls.
func (e *Engine) reportPullProgress(ctx context.Context, report func(Progress)) {
	client, err := e.openContainerd()
	if err != nil {
		return
	}
	defer client.Close()
	begin := time.Now()
	parts := map[string]Progress{}
	tick := time.NewTicker(progressPeriod)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		all, err := client.ContentStore().ListStatuses(ctx)
		if err != nil {
			continue // another runtime, or a busy one
		}
		for ref, p := range parts { // downloads that are no longer listed are complete
			parts[ref] = Progress{p.Total, p.Total}
		}
		for _, s := range all {
			if s.StartedAt.After(begin) {
				parts[s.Ref] = Progress{s.Offset, s.Total}
			}
		}
		if sum := sumProgress(parts); sum.Total > 0 {
			report(sum)
		}
	}
}

// sumProgress adds up the progress of all layers.
func sumProgress(parts map[string]Progress) (sum Progress) {
	for _, p := range parts {
		sum.Have += p.Have
		sum.Total += p.Total
	}
	return sum
}

// Remove removes an image with all its names, and returns it. name is one of
// these or the ID. An image that a container was made from is not removed.
func (e *Engine) Remove(ctx context.Context, name string) (removed Image, err error) {
	err = e.withImageService(func(c runtimeapi.ImageServiceClient) error {
		reply, err := c.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: name}})
		if err != nil {
			return fmt.Errorf("look up image %s: %w", name, withoutGRPCPrefix(err))
		}
		i := reply.GetImage()
		if i == nil {
			return fmt.Errorf("image %s: %w", name, ErrNoImage)
		}
		removed = fromCRIImage(i)
		if slices.Contains(removed.Names, PauseImage) {
			return fmt.Errorf("image %s: %w: it is the sandbox image of every pod", name, ErrImageInUse)
		}
		if err := e.checkImageUnused(ctx, name, i); err != nil {
			return err
		}
		if _, err := c.RemoveImage(ctx, &runtimeapi.RemoveImageRequest{Image: &runtimeapi.ImageSpec{Image: i.GetId()}}); err != nil {
			return fmt.Errorf("remove image %s: %w", name, withoutGRPCPrefix(err))
		}
		return nil
	})
	return removed, err
}

// checkImageUnused returns an error if a container, running or not, was made from
// the image.
func (e *Engine) checkImageUnused(ctx context.Context, name string, i *runtimeapi.Image) error {
	conn, err := e.dialRuntime()
	if err != nil {
		return err
	}
	defer conn.Close()
	reply, err := runtimeapi.NewRuntimeServiceClient(conn).ListContainers(ctx, &runtimeapi.ListContainersRequest{})
	if err != nil {
		return fmt.Errorf("list containers: %w", withoutGRPCPrefix(err))
	}
	refs := slices.Concat([]string{i.GetId()}, i.GetRepoTags(), i.GetRepoDigests())
	for _, c := range reply.GetContainers() {
		if slices.Contains(refs, c.GetImageRef()) || slices.Contains(refs, c.GetImageId()) {
			pod := c.GetLabels()
			return fmt.Errorf("image %s: %w: container %s of pod %s/%s uses it", name, ErrImageInUse,
				pod["io.kubernetes.container.name"], pod["io.kubernetes.pod.namespace"], pod["io.kubernetes.pod.name"])
		}
	}
	return nil
}
