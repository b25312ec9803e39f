package storage

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/apiserver/pkg/storage"
	utilflowcontrol "k8s.io/apiserver/pkg/util/flowcontrol"

	"skein.dev/skein/api/store"
)

const (
	// bookmarkEvery is the interval of bookmarks on a watch without events.
	bookmarkEvery = time.Minute
	// progressEvery is the interval with ProgressNotify.
	progressEvery = 5 * time.Second
	// bookmarkBefore is the time before a watch's deadline at which it gets a
	// last bookmark, so that the client's next watch starts near the present.
	bookmarkBefore = 2 * time.Second
	watchBuffer    = 100
)

// Watch implements storage.Interface.
func (s *Storage) Watch(ctx context.Context, key string, opts storage.ListOptions) (watch.Interface, error) {
	prefix, err := s.prepareKey(key, opts.Recursive)
	if err != nil {
		return nil, err
	}
	rev, err := s.versioner.ParseResourceVersion(opts.ResourceVersion)
	if err != nil {
		return nil, apierrors.NewBadRequest("invalid resource version: " + err.Error())
	}
	w := &watcher{
		s: s, prefix: prefix, opts: opts, coder: s.coder.Load(),
		matchesAll: opts.Predicate.Empty(), results: make(chan watch.Event, watchBuffer),
	}
	initial := rev == 0
	if opts.SendInitialEvents != nil {
		initial = *opts.SendInitialEvents
	}
	if initial || rev == 0 {
		view, err := s.viewAtLeast(ctx, opts.ResourceVersion)
		if err != nil {
			if storage.IsTooLargeResourceVersion(err) {
				return failedWatch(err), nil
			}
			return nil, err
		}
		w.delivered = view.Revision()
		if initial {
			w.initial = view
		}
	} else {
		if err := s.waitForRevision(ctx, rev); err != nil {
			return nil, err
		}
		w.delivered = store.Revision(rev)
	}
	w.cursor, err = s.openCursor(prefix, opts, w.delivered)
	if errors.Is(err, store.ErrCompacted) {
		return failedWatch(tooOldError(w.delivered)), nil
	}
	if err != nil {
		return nil, StoreError(err)
	}
	ctx, w.cancel = context.WithCancel(ctx)
	utilflowcontrol.WatchInitialized(ctx)
	go w.run(ctx)
	return w, nil
}

// failedWatch returns a watch that sends one error and ends.
func failedWatch(err error) watch.Interface {
	w := watch.NewFakeWithChanSize(1, false)
	w.Error(statusOf(err))
	w.Stop()
	return w
}

// tooOldError returns 410 Gone for a watch from a compacted revision.
func tooOldError(rev store.Revision) error {
	return apierrors.NewResourceExpired(fmt.Sprintf("too old resource version: %d", rev))
}

func statusOf(err error) *metav1.Status {
	var st apierrors.APIStatus
	if errors.As(err, &st) {
		out := st.Status()
		return &out
	}
	return &metav1.Status{
		Status: metav1.StatusFailure, Message: err.Error(),
		Reason: metav1.StatusReasonInternalError, Code: http.StatusInternalServerError,
	}
}

// watcher sends the events of one watch request:
//
//	initial state (if asked for) ──> bookmark ──> changes ──> bookmark ──> changes ...
//	                                                 └─ history compacted: 410 Gone, end
//
// It reads the store's events at its own pace from a cursor, so a slow client
// costs no buffer. One that is slower than compaction gets 410 Gone and lists
// again.
type watcher struct {
	s          *Storage
	prefix     string
	opts       storage.ListOptions
	coder      *coder
	matchesAll bool // the predicate accepts everything
	initial    store.View
	cursor     store.Watch
	delivered  store.Revision // everything up to it has been delivered
	bookmarked store.Revision // the last bookmark
	results    chan watch.Event
	cancel     context.CancelFunc
}

// Stop implements watch.Interface.
func (w *watcher) Stop() { w.cancel() }

// ResultChan implements watch.Interface.
func (w *watcher) ResultChan() <-chan watch.Event { return w.results }

func (w *watcher) run(ctx context.Context) {
	defer close(w.results)
	defer w.cursor.Close()
	defer w.cancel()
	err := w.sendInitialState(ctx)
	for err == nil {
		err = w.sendChanges(ctx)
	}
	if ctx.Err() != nil || errors.Is(err, store.ErrClosed) {
		return
	}
	if errors.Is(err, store.ErrCompacted) {
		err = tooOldError(w.delivered)
	}
	w.sendEvent(ctx, watch.Event{Type: watch.Error, Object: statusOf(StoreError(err))}) //nolint:errcheck // the watch ends here anyway
}

func (w *watcher) sendEvent(ctx context.Context, e watch.Event) error {
	select {
	case w.results <- e:
		return nil
	default:
	}
	select {
	case w.results <- e:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// sendInitialState sends every object of the state with which the watch begins
// as ADDED, then the bookmark that marks their end, if it was asked for.
func (w *watcher) sendInitialState(ctx context.Context) error {
	if w.initial == nil {
		return nil
	}
	for e := range w.s.iterateCandidates(ctx, w.initial, w.prefix, w.prefix, w.opts) {
		obj, err := w.s.readForWatch(ctx, w.coder, e)
		if err != nil {
			return err
		}
		if !w.matchesPredicate(obj.obj) {
			continue
		}
		if err := w.sendObject(ctx, watch.Added, obj); err != nil {
			return err
		}
	}
	w.initial = nil
	if w.opts.SendInitialEvents != nil && w.opts.Predicate.AllowWatchBookmarks {
		return w.sendBookmark(ctx, true)
	}
	return nil
}

// sendChanges sends events until the next bookmark is due, and sends that.
func (w *watcher) sendChanges(ctx context.Context) error {
	wait := ctx
	if due, ok := w.nextBookmarkAfter(ctx); ok {
		var cancel context.CancelFunc
		wait, cancel = context.WithTimeout(ctx, due)
		defer cancel()
	}
	for {
		events, through, err := w.cursor.Next(wait, true)
		if err != nil && ctx.Err() == nil && wait.Err() != nil {
			events, through, err = w.cursor.Next(ctx, false)
		}
		if err != nil {
			return err
		}
		for _, e := range events {
			if err := w.sendChange(ctx, e); err != nil {
				return err
			}
		}
		w.delivered = through
		if wait.Err() == nil {
			continue
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err := w.sendLiveFieldChanges(ctx); err != nil {
			return err
		}
		if w.delivered > w.bookmarked && (w.opts.ProgressNotify || w.opts.Predicate.AllowWatchBookmarks) {
			return w.sendBookmark(ctx, false)
		}
		return nil
	}
}

// nextBookmarkAfter returns after how long the watch needs a bookmark or live
// fields, and false if it never does.
func (w *watcher) nextBookmarkAfter(ctx context.Context) (time.Duration, bool) {
	var every time.Duration
	switch {
	case w.opts.ProgressNotify:
		every = progressEvery
	case w.s.live != nil && w.s.live.Every > 0:
		every = w.s.live.Every
	case w.opts.Predicate.AllowWatchBookmarks:
		every = bookmarkEvery
	default:
		return 0, false
	}
	if end, ok := ctx.Deadline(); ok {
		if left := time.Until(end) - bookmarkBefore; left > 0 {
			every = min(every, left)
		}
	}
	return every, true
}

func (w *watcher) sendBookmark(ctx context.Context, initialEnd bool) error {
	obj := w.s.newFunc()
	if err := w.s.versioner.UpdateObject(obj, uint64(w.delivered)); err != nil {
		return err
	}
	if initialEnd {
		if err := storage.AnnotateInitialEventsEndBookmark(obj); err != nil {
			return err
		}
	}
	w.bookmarked = w.delivered
	return w.sendEvent(ctx, watch.Event{Type: watch.Bookmark, Object: obj})
}

// matchesPredicate applies the selectors of the request. An object whose fields
// cannot be read does not match.
func (w *watcher) matchesPredicate(obj runtime.Object) bool {
	if w.matchesAll {
		return true
	}
	ok, err := w.opts.Predicate.Matches(obj)
	return err == nil && ok
}

// sendObject sends an object with its live fields.
func (w *watcher) sendObject(ctx context.Context, what watch.EventType, o *cachingObject) error {
	if now, _ := w.s.newLiveFieldOverlay()(o.obj); now != o.obj {
		var err error
		if o, err = newCachingObject(now); err != nil {
			return err
		}
	}
	if w.s.sendsPlainObjects {
		return w.sendEvent(ctx, watch.Event{Type: what, Object: o.obj.DeepCopyObject()})
	}
	return w.sendEvent(ctx, watch.Event{Type: what, Object: o})
}

// sendChange translates an event for the selectors of the watch: an object that
// begins to match is ADDED, one that no longer matches is DELETED.
func (w *watcher) sendChange(ctx context.Context, e *store.Event) error {
	c, err := w.s.decodeEvent(ctx, w.coder, e)
	if err != nil {
		return err
	}
	is, was := false, false
	if c.now != nil {
		is = w.matchesPredicate(c.now.obj)
	}
	if e.PrevKV != nil && (c.now == nil || !w.matchesAll) {
		prev, err := c.readPrevious(ctx, w.coder, e)
		if err != nil {
			return err
		}
		if was = w.matchesPredicate(prev.obj); was && !is {
			return w.sendObject(ctx, watch.Deleted, prev)
		}
	} else {
		was = e.PrevKV != nil
	}
	switch {
	case is && was:
		return w.sendObject(ctx, watch.Modified, c.now)
	case is:
		return w.sendObject(ctx, watch.Added, c.now)
	}
	return nil
}
