package engine

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/opencontainers/go-digest"
)

// findPeersTries is how many seconds a machine that starts waits for other peers.
const findPeersTries = 30

// importedLabel marks the name of an image that was imported, with the time and the
// digest: a pull of the same name leaves the label and changes the digest.
const importedLabel = "skein.dev/imported"

func formatImportLabel(at time.Time, target digest.Digest) string {
	return strconv.FormatInt(at.UnixMilli(), 10) + " " + target.String()
}

// readImportTime returns when the image was imported, zero if it was pulled or is each
// machine's own.
func readImportTime(img images.Image) time.Time {
	at, target, _ := strings.Cut(img.Labels[importedLabel], " ")
	ms, err := strconv.ParseInt(at, 10, 64)
	if err != nil || target != img.Target.Digest.String() || img.Name == PauseImage {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

// TakeImported gets the image of that name as it was imported last on any peer, unless
// this machine has it.
func (x *Exchange) TakeImported(ctx context.Context, name string) error {
	if c := x.Find(ctx, name); c != nil && c.Imported() {
		return c.Take(ctx)
	}
	id, err := x.cfg.Engine.imageID(ctx, name)
	if err == nil && id == "" {
		return fmt.Errorf("image %s: %w, and no other peer has it", name, ErrNoImage)
	}
	return err
}

// catchUp gets what was imported while this machine was off: new versions of the images
// that it has, or all if it has none, for then it has just joined. Others that it lacks
// may have been removed here on purpose; they come when a pod wants them.
func (x *Exchange) catchUp(ctx context.Context) {
	for try := 0; len(x.cfg.Peers()) == 0; try++ {
		if try == findPeersTries {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Second):
		}
	}
	if x.cfg.Engine.waitUntilReady(ctx) != nil {
		return // ctx has ended
	}
	names, err := x.cfg.Engine.listImported(ctx)
	if err != nil {
		return // another runtime
	}
	if len(names) == 0 {
		all := map[string]bool{}
		for _, peer := range x.cfg.Peers() {
			var its []string
			if err := x.askPeer(ctx, peer, "/images", &its); err == nil {
				for _, name := range its {
					all[name] = true
				}
			}
		}
		names = slices.Sorted(maps.Keys(all))
	}
	for _, name := range names {
		if err := x.TakeImported(ctx, name); err != nil && ctx.Err() == nil {
			x.cfg.Log.WarnContext(ctx, "an image imported on another peer has not arrived yet", "image", name, "err", err)
		}
	}
}

// listImported returns the names of the images that were imported on some machine.
func (e *Engine) listImported(ctx context.Context) ([]string, error) {
	client, err := e.openContainerd()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	all, err := client.ImageService().List(ctx, fmt.Sprintf("labels.%q", importedLabel))
	if err != nil {
		return nil, fmt.Errorf("list imported images: %w", err)
	}
	names := []string{}
	for _, img := range all {
		if !readImportTime(img).IsZero() {
			names = append(names, img.Name)
		}
	}
	return names, nil
}

// serveImported tells which images were imported.
func (x *Exchange) serveImported(w http.ResponseWriter, r *http.Request) {
	names, err := x.cfg.Engine.listImported(r.Context())
	if err != nil {
		refuseRequest(w, err)
		return
	}
	writeReply(w, names)
}

func writeReply(w http.ResponseWriter, v any) {
	data, err := json.Marshal(v)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_, _ = w.Write(data) // the peer has gone
}
