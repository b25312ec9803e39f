package collect

import (
	"context"
	"fmt"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/logs/record"
	"skein.dev/skein/logs/store"
)

// eventsMark is the key of the resource version up to which events are recorded.
const eventsMark = "events"

// RecordEvents records each event of the cluster, and each repetition, until ctx ends. Every peer
// makes the same line of one, which searches show once. It is a bare watch: an informer would hold
// all events of the last hour. A namespace may record as much as a container.
func RecordEvents(ctx context.Context, c Config, client kubernetes.Interface, s *store.Store) {
	byNamespace := limiters{}
	for from := "0"; ; {
		var err error
		if from, err = watchEvents(ctx, eventRecorder{c, s, byNamespace}, client, from); err != nil && ctx.Err() == nil {
			c.Log.DebugContext(ctx, "the event watch has ended", "err", err)
		}
		if sleep.For(ctx, settleAfter) != nil {
			return
		}
	}
}

// watchEvents records until the watch ends, and returns where the next one begins. From "0" it
// gets all events that exist first, in any order.
func watchEvents(ctx context.Context, r eventRecorder, client kubernetes.Interface, from string) (string, error) {
	if err := r.store.MakeRoom(r.cfg.Node); err != nil {
		return from, err
	}
	w, err := client.CoreV1().Events(metav1.NamespaceAll).Watch(ctx, metav1.ListOptions{ResourceVersion: from})
	if err != nil {
		return "0", fmt.Errorf("watch events: %w", err)
	}
	defer w.Stop()
	defer context.AfterFunc(ctx, w.Stop)()
	recorded, _ := strconv.ParseUint(r.store.Mark(r.cfg.Node, eventsMark), 10, 64) // none: 0
	newest := recorded
	settled := time.After(settleAfter) // nil while no event has come since
	for {
		var change watch.Event
		var isOpen bool
		select {
		case <-settled:
			settled = nil
			r.noteDropped()
			continue
		case change, isOpen = <-w.ResultChan():
		}
		if !isOpen {
			return from, nil
		}
		e, ok := change.Object.(*corev1.Event)
		if !ok {
			return "0", fmt.Errorf("watch events: %v", change.Object)
		}
		l := describeEvent(e, time.Now())
		if change.Type == watch.Deleted || l.ID <= recorded {
			continue
		}
		newest = max(newest, l.ID)
		from = strconv.FormatUint(newest, 10)
		if err := r.recordLine(e.Namespace, l, from); err != nil {
			return "0", err
		}
		if settled == nil {
			settled = time.After(settleAfter)
		}
	}
}

// eventRecorder puts the lines of events into the store, within the rate of their namespace.
type eventRecorder struct {
	cfg         Config
	store       *store.Store
	byNamespace limiters
}

// recordLine records or drops l, and sets the mark. The rate goes by this peer's clock: the writer of
// an event chooses its time.
func (r eventRecorder) recordLine(namespace string, l record.Line, mark string) error {
	if err := r.store.MakeRoom(r.cfg.Node); err != nil {
		return err
	}
	if found, err := r.cfg.Namespaces.Get(namespace); err == nil {
		l.Stream.NamespaceUID = keepName(string(found.UID))
	}
	var lines record.Batch
	r.byNamespace.findLimiter(namespace).addLineAt(&lines, l, time.Now().UnixNano())
	r.store.Append(r.cfg.Node, &lines, store.Marks{eventsMark: mark})
	return nil
}

// noteDropped records how many events were dropped. Without room that waits for the next event.
func (r eventRecorder) noteDropped() {
	if r.byNamespace.forgetIdle() && r.store.MakeRoom(r.cfg.Node) == nil {
		var lines record.Batch
		r.byNamespace.noteDropped(&lines)
		r.store.Append(r.cfg.Node, &lines, nil)
	}
}

// describeEvent returns the line of an event, in the words of `kubectl events`. Its time is the
// latest that the event names; one in the future does not count, for anybody may write events.
func describeEvent(e *corev1.Event, now time.Time) record.Line {
	stream := &record.Stream{Source: logsearch.Event, Namespace: keepName(e.Namespace), Node: keepName(e.Source.Host)}
	if e.InvolvedObject.Kind == "Pod" {
		stream.Pod = keepName(e.InvolvedObject.Name)
	}
	at, count, claims := e.CreationTimestamp.Time, e.Count, []time.Time{e.LastTimestamp.Time, e.EventTime.Time}
	if e.Series != nil {
		count, claims = e.Series.Count, append(claims, e.Series.LastObservedTime.Time)
	}
	for _, claim := range claims {
		if claim.After(at) && claim.Before(now.Add(member.MaxClockSkew)) {
			at = claim
		}
	}
	text := fmt.Appendf(nil, "%s %s %s/%s: %s", e.Type, e.Reason, e.InvolvedObject.Kind, e.InvolvedObject.Name, e.Message)
	if count > 1 {
		text = fmt.Appendf(text, " (x%d)", count)
	}
	version, _ := strconv.ParseUint(e.ResourceVersion, 10, 64) // the store's revision
	return record.Line{Stream: stream, Time: at.UnixNano(), ID: version, Text: text}
}

// keepName returns text if a stream can have it, else nothing.
func keepName(text string) string {
	if record.IsName(text) {
		return text
	}
	return ""
}
