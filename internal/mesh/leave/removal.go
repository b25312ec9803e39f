package leave

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/mesh/v1alpha1"
)

// removalAnnotation is on a Peer while another machine takes it out of the mesh. Its value
// is a removalRecord.
const removalAnnotation = "mesh.skein.dev/removal"

// removalRecord says what a `skein remove` has changed. It is in the mesh, because the
// machine on which that runs may have no daemon to find out that it was cut off.
type removalRecord struct {
	leaveRecord

	// Within is the longest time to the next change of the record: a removal that is
	// silent for longer was cut off.
	Within metav1.Duration `json:"within"`
}

// keepOnPeer is the progressKeeper of a removal.
func (l *leaving) keepOnPeer(ctx context.Context, r *leaveRecord) error {
	var value any // null removes the annotation
	if r != nil {
		raw, err := json.Marshal(removalRecord{*r, metav1.Duration{Duration: removeWithin + 2*undoWithin}})
		if err != nil {
			return fmt.Errorf("encode removal progress: %w", err)
		}
		value = string(raw)
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]any{removalAnnotation: value}}})
	if err != nil {
		return fmt.Errorf("encode removal progress: %w", err)
	}
	if _, err := l.peers.Patch(ctx, l.name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("save removal progress: %w", err)
	}
	return nil
}

// removals are the removals under way as this peer sees them, by the name of the Peer.
type removals map[string]removal

type removal struct {
	record string // as the annotation has it
	since  time.Time
}

// findCutOff notes the removals under way, and returns the peers of those that were cut off.
func (r removals) findCutOff(peers []*v1alpha1.Peer, now time.Time) map[string]leaveRecord {
	out, before := map[string]leaveRecord{}, maps.Clone(r)
	clear(r)
	for _, p := range peers {
		text, ok := p.Annotations[removalAnnotation]
		if !ok {
			continue
		}
		is := removal{text, now}
		if was := before[p.Name]; was.record == text {
			is.since = was.since
		}
		r[p.Name] = is
		var record removalRecord // what is no record has changed nothing, and goes at once
		_ = json.Unmarshal([]byte(text), &record)
		if now.Sub(is.since) >= record.Within.Duration {
			out[p.Name] = record.leaveRecord
		}
	}
	return out
}
