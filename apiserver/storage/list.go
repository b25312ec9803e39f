package storage

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"reflect"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/conversion"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/storage"

	"skein.dev/skein/api/store"
)

// maxCorrupt limits the unreadable objects that the error of a list names.
const maxCorrupt = 100

// GetList implements storage.Interface. The items of typed lists share what
// is below their first level with other readers, as upstream's cache does.
func (s *Storage) GetList(ctx context.Context, key string, opts storage.ListOptions, list runtime.Object) error {
	prefix, err := s.prepareKey(key, opts.Recursive)
	if err != nil {
		return err
	}
	ptr, err := meta.GetItemsPtr(list)
	if err != nil {
		return err
	}
	items, err := conversion.EnforcePtr(ptr)
	if err != nil || items.Kind() != reflect.Slice {
		return fmt.Errorf("list %s: items of %T are not a slice: %w", prefix, list, err)
	}
	view, from, err := s.listView(ctx, prefix, opts)
	if err != nil {
		return err
	}
	p := listPage{s: s, opts: opts, coder: s.coder.Load(), addLive: s.newLiveFieldOverlay()}
	err = p.addItems(ctx, s.iterateCandidates(ctx, view, prefix, from, opts))
	setItems(items, p.items) // after an error, too: the caller gets what could be read
	if err != nil {
		return err
	}
	token, remaining := "", (*int64)(nil)
	if p.more {
		left := int64(view.Count(prefix, p.lastKey+"\x00")) + opts.Predicate.Limit
		token, remaining, err = storage.PrepareContinueToken(p.lastKey, prefix, int64(view.Revision()), left, true, opts)
		if err != nil {
			return err
		}
	}
	if err := s.versioner.UpdateList(list, uint64(view.Revision()), token, remaining); err != nil {
		return err
	}
	opts.Predicate.SetShardInfoOnList(list)
	return nil
}

// setItems makes a list's slice at once: a pod has over a kilobyte, and the garbage of growing
// the slice was half of a list's cost.
func setItems(items reflect.Value, objects []runtime.Object) {
	items.Set(reflect.MakeSlice(items.Type(), len(objects), len(objects)))
	for i, obj := range objects {
		items.Index(i).Set(reflect.ValueOf(obj).Elem())
	}
}

// listView returns the state that a list reads and the key at which it starts:
// that of the continue token or the first one.
func (s *Storage) listView(ctx context.Context, prefix string, opts storage.ListOptions) (store.View, string, error) {
	exact, from, err := storage.ValidateListOptions(prefix, s.versioner, opts)
	if err != nil {
		return nil, "", err
	}
	if from == "" {
		from = prefix
	}
	if exact <= 0 {
		rv := opts.ResourceVersion
		if opts.Predicate.Continue != "" {
			rv = ""
		}
		view, err := s.viewAtLeast(ctx, rv)
		return view, from, err
	}
	if err := s.waitForRevision(ctx, uint64(exact)); err != nil {
		return nil, "", err
	}
	view, err := s.store.At(store.Revision(exact))
	if errors.Is(err, store.ErrCompacted) {
		s.findCompactedRevision()
		return nil, "", listExpiredError(opts, prefix, from, s.store.Local().Revision())
	}
	return view, from, StoreError(err)
}

// findCompactedRevision finds the oldest revision that is still kept, by bisection.
func (s *Storage) findCompactedRevision() {
	lo, hi := store.Revision(s.compacted.Load()), s.store.Local().Revision()
	for lo < hi {
		mid := lo + (hi-lo)/2
		if _, err := s.store.At(mid); errors.Is(err, store.ErrCompacted) {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	s.compacted.Store(int64(lo))
}

// listExpiredError returns 410 Gone for a list at a compacted revision. A
// chunked list gets a token that continues at the present state instead.
func listExpiredError(opts storage.ListOptions, prefix, from string, now store.Revision) error {
	if opts.Predicate.Continue == "" {
		return apierrors.NewResourceExpired("The resourceVersion for the provided list is too old.")
	}
	err := apierrors.NewResourceExpired("The provided continue parameter is too old to display a consistent list result. " +
		"You can start a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the results. " +
		"Continuing with the provided token results in an inconsistent list - objects that were created, modified, or deleted between the time the first chunk was returned and now may show up in the list.")
	if token, tokenErr := storage.EncodeContinue(from, prefix, -1); tokenErr == nil && now > 0 {
		err.ErrStatus.Continue = token
	}
	return err
}

// iterateKeys yields the stored values below prefix, beginning at from, or only
// the one at prefix itself if the request is not recursive.
func iterateKeys(view store.View, prefix, from string, recursive bool) iter.Seq[*store.KeyValue] {
	if recursive {
		return view.Ascend(prefix, from)
	}
	return func(yield func(*store.KeyValue) bool) {
		if e := view.Get(prefix); e != nil {
			yield(e)
		}
	}
}

// listPage collects the items of one list response.
type listPage struct {
	s       *Storage
	opts    storage.ListOptions
	coder   *coder
	items   []runtime.Object
	addLive func(runtime.Object) (runtime.Object, bool)
	lastKey string // the last key that was read
	more    bool   // the limit was reached before the last key
	corrupt []metav1.StatusCause
}

// addItems decodes values and appends the objects that match, up to the limit.
func (p *listPage) addItems(ctx context.Context, all iter.Seq[*store.KeyValue]) error {
	limit, looked := int(p.opts.Predicate.Limit), 0
	for e := range all {
		if limit > 0 && len(p.items) >= limit {
			p.more = true
			break
		}
		if looked++; looked%256 == 0 && ctx.Err() != nil {
			return storage.NewTimeoutError(e.Key, "request did not complete within requested timeout")
		}
		p.lastKey = e.Key
		obj, err := p.coder.readShared(ctx, e)
		if err != nil {
			if err := p.recordUnreadable(e.Key, err); err != nil {
				return err
			}
			continue
		}
		if ok, err := p.opts.Predicate.Matches(obj); err != nil || !ok {
			continue
		}
		obj, _ = p.addLive(obj)
		p.items = append(p.items, obj)
	}
	return p.unreadableError()
}

// recordUnreadable records an object that cannot be decoded, so that the error
// names all of them. Any other error ends the list.
func (p *listPage) recordUnreadable(key string, err error) error {
	var c *CorruptError
	if !errors.As(err, &c) {
		if len(p.corrupt) == 0 {
			return err
		}
		p.corrupt = append(p.corrupt, metav1.StatusCause{
			Type: metav1.CauseTypeUnexpectedServerResponse, Message: err.Error(),
		})
		return p.unreadableError()
	}
	p.corrupt = append(p.corrupt, metav1.StatusCause{
		Type:    metav1.CauseTypeUnexpectedServerResponse,
		Field:   key,
		Message: storage.NewCorruptObjError(key, c).Error(),
	})
	if len(p.corrupt) < maxCorrupt {
		return nil
	}
	p.corrupt = append(p.corrupt, metav1.StatusCause{
		Type: metav1.CauseTypeTooMany, Message: "too many errors, the list is truncated",
	})
	return p.unreadableError()
}

// unreadableError returns the error for the unreadable objects, nil if there
// are none.
func (p *listPage) unreadableError() error {
	if len(p.corrupt) == 0 {
		return nil
	}
	msg := fmt.Sprintf("failed to read one or more %s from the storage: %s", p.s.resource, p.corrupt[0].Message)
	if n := len(p.corrupt) - 1; n > 0 {
		msg = fmt.Sprintf("%s (and %d more)", msg, n)
	}
	return &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: http.StatusInternalServerError,
		Reason: metav1.StatusReasonStoreReadError, Message: msg,
		Details: &metav1.StatusDetails{
			Group: p.s.resource.Group, Kind: p.s.resource.Resource, Name: "list", Causes: p.corrupt,
		},
	}}
}

// Keys returns the prefix under which this storage keeps the objects of
// namespace, or of all namespaces if it is empty.
func (s *Storage) Keys(namespace string) string {
	if namespace == "" {
		return s.keyPrefix
	}
	return s.keyPrefix + strings.TrimSuffix(namespace, "/") + "/"
}

// Peek returns an object of view, shared and read-only; nil if it is not there.
func (s *Storage) Peek(ctx context.Context, view store.View, namespace, name string) (runtime.Object, error) {
	e := view.Get(s.Keys(namespace) + name)
	if e == nil {
		return nil, nil //nolint:nilnil // nil is documented
	}
	return s.coder.Load().readShared(ctx, e)
}

// FromEvent returns the object after the event; for a deletion, its last state
// with the deletion's revision. The object is shared and read-only.
func (s *Storage) FromEvent(ctx context.Context, e *store.Event) (runtime.Object, error) {
	c := s.coder.Load()
	ch, err := s.decodeEvent(ctx, c, e)
	if err != nil {
		return nil, err
	}
	told := ch.now
	if told == nil {
		if told, err = ch.readPrevious(ctx, c, e); err != nil {
			return nil, err
		}
	}
	return told.obj, nil
}

// Read and [Storage.ReadFromEvent] decode without filling the cache: each call
// decodes anew unless a request has cached the object. They suit informers that
// hold no objects.
func (s *Storage) Read(ctx context.Context, e *store.KeyValue) (runtime.Object, error) {
	return s.coder.Load().readUncached(ctx, e, e.ModRevision)
}

// ReadFromEvent is [Storage.FromEvent] without the cache; see [Storage.Read].
func (s *Storage) ReadFromEvent(ctx context.Context, e *store.Event) (runtime.Object, error) {
	if e.KV != nil {
		return s.Read(ctx, e.KV)
	}
	return s.coder.Load().readUncached(ctx, e.PrevKV, e.Revision)
}

// Forget empties the cache of decoded objects in view.
func (s *Storage) Forget(view store.View) {
	for e := range view.Ascend(s.keyPrefix, s.keyPrefix) {
		if k := decodedObjectsOf(e); k != nil {
			k.dropDecoded()
		}
	}
}

// Any reports whether view holds an object of this resource. It decodes none.
func (s *Storage) Any(view store.View) bool {
	rev := int64(view.Revision())
	if rev != 0 && s.emptyAt.Load() == rev { // admission asks a dozen times for each write
		return false
	}
	for range view.Ascend(s.keyPrefix, s.keyPrefix) {
		return true
	}
	s.emptyAt.Store(rev)
	return false
}

// CountObjects returns how many objects of this resource view holds.
func (s *Storage) CountObjects(view store.View) int { return view.Count(s.keyPrefix, s.keyPrefix) }

// Each yields the objects of view in namespace, all if it is empty, shared
// and read-only. Those that cannot be read are left out and logged.
func (s *Storage) Each(ctx context.Context, view store.View, namespace string) iter.Seq[runtime.Object] {
	prefix, c := s.Keys(namespace), s.coder.Load()
	return func(yield func(runtime.Object) bool) {
		for e := range view.Ascend(prefix, prefix) {
			obj, err := c.readShared(ctx, e)
			if err != nil {
				s.log.ErrorContext(ctx, "cannot decode stored object, skipping it", "key", e.Key, "err", err)
				continue
			}
			if !yield(obj) {
				return
			}
		}
	}
}
