package engine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// importArchive has containerd store and name the images of an archive.
func importArchive(ctx context.Context, client *containerd.Client, r io.Reader) ([]images.Image, error) {
	var nameless []string
	completeName := func(ref string) string {
		// CRI looks an image up by its full name, and would never find one that is stored under another.
		if named, err := reference.ParseDockerRef(ref); err == nil && strings.ContainsAny(ref, "/:@") {
			return named.String()
		}
		if ref != "" {
			nameless = append(nameless, ref)
		}
		return ""
	}
	filter := &platformFilter{MatchComparer: platforms.Default()}
	imported, err := client.Import(ctx, r, containerd.WithImageRefTranslator(completeName), containerd.WithImportPlatform(filter),
		containerd.WithImageLabels(map[string]string{pinnedLabel: "pinned"})) // it may be in no registry, so the kubelet must not remove it
	switch {
	case errors.Is(err, images.ErrEmptyWalk) && len(filter.refused) > 0:
		own := platforms.DefaultString()
		return nil, fmt.Errorf("the archive is for %s, and this machine is %s: build or pull it with --platform %s", strings.Join(filter.refused, " and "), own, own)
	case err == nil && len(imported) == 0 && len(nameless) > 0:
		return nil, fmt.Errorf("the archive names its image only %q, which pods cannot refer to: save it as NAME:TAG", nameless[0])
	}
	return imported, err
}

// platformFilter notes the platforms that it refuses. containerd walks an archive in one goroutine.
type platformFilter struct {
	platforms.MatchComparer

	refused []string
}

// Match implements platforms.Matcher.
func (f *platformFilter) Match(p ocispec.Platform) bool {
	matches := f.MatchComparer.Match(p)
	if name := platforms.Format(p); !matches && p.OS != "unknown" && !slices.Contains(f.refused, name) { // unknown: an attestation
		f.refused = append(f.refused, name)
	}
	return matches
}
