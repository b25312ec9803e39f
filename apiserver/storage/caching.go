package storage

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"skein.dev/skein/api/store"
)

// cachingObject lets all watches share one encoding of an object: the first
// that encodes it does so for all. It implements runtime.CacheableObject, like
// the type of this name in upstream's watch cache.
type cachingObject struct {
	metav1.Object

	obj runtime.Object

	mu        sync.Mutex // guards the field below
	encodings map[runtime.Identifier]*encoding
}

var _ runtime.CacheableObject = (*cachingObject)(nil)

type encoding struct {
	once sync.Once
	raw  []byte
	err  error
}

func newCachingObject(obj runtime.Object) (*cachingObject, error) {
	m, err := meta.Accessor(obj)
	if err != nil {
		return nil, err
	}
	return &cachingObject{Object: m, obj: obj}, nil
}

// CacheEncode implements runtime.CacheableObject.
func (o *cachingObject) CacheEncode(id runtime.Identifier, encode func(runtime.Object, io.Writer) error, w io.Writer) error {
	o.mu.Lock()
	e := o.encodings[id]
	if e == nil {
		if o.encodings == nil {
			o.encodings = map[runtime.Identifier]*encoding{}
		}
		e = &encoding{}
		o.encodings[id] = e
	}
	o.mu.Unlock()
	e.once.Do(func() {
		var b bytes.Buffer
		e.err = encode(o.GetObject(), &b)
		e.raw = b.Bytes()
	})
	if e.err != nil {
		return e.err
	}
	_, err := w.Write(e.raw)
	return err
}

// GetObject implements runtime.CacheableObject; the result is the caller's.
func (o *cachingObject) GetObject() runtime.Object { return o.obj.DeepCopyObject() }

// GetObjectKind implements runtime.Object.
func (o *cachingObject) GetObjectKind() schema.ObjectKind { return o.obj.GetObjectKind() }

// DeepCopyObject implements runtime.Object.
func (o *cachingObject) DeepCopyObject() runtime.Object {
	obj := o.obj.DeepCopyObject()
	m, err := meta.Accessor(obj)
	if err != nil {
		return obj
	}
	return &cachingObject{Object: m, obj: obj}
}

// decodedEvent is an event as one coder decodes it.
type decodedEvent struct {
	now *cachingObject // nil: deleted

	once sync.Once
	prev *cachingObject
	err  error
}

// decodedEvents caches the decoded forms of one event, with the event itself.
type decodedEvents struct {
	mu      sync.Mutex // guards the field below
	byCoder map[*coder]*decodedEvent
}

// decodeEvent returns the decoded form of e from its cache, which it fills. The
// state before the event is decoded only when a watch asks for it.
func (s *Storage) decodeEvent(ctx context.Context, c *coder, e *store.Event) (*decodedEvent, error) {
	if c.uncached {
		return newDecodedEvent(ctx, c, e)
	}
	v, err := e.Shared(func(*store.Event) (any, error) { return &decodedEvents{}, nil })
	if err != nil {
		return nil, err
	}
	all := v.(*decodedEvents)
	all.mu.Lock()
	defer all.mu.Unlock()
	if got := all.byCoder[c]; got != nil {
		return got, nil
	}
	ch, err := newDecodedEvent(ctx, c, e)
	if err != nil {
		return nil, err
	}
	if all.byCoder == nil {
		all.byCoder = map[*coder]*decodedEvent{}
		s.recent.dropLater(cachedEvent{all, e.PrevKV})
	}
	all.byCoder[c] = ch
	return ch, nil
}

// eventCacheTime bounds how long an event stays decoded and encoded. Watches want it at once; the history has it for
// minutes, and would be ten times as large.
const eventCacheTime = 3 * time.Second

// recentEvents are those whose caches are filled. There is a timer only while it has any.
type recentEvents struct {
	mu     sync.Mutex // guards the field below
	events []cachedEvent
}

type cachedEvent struct {
	decoded  *decodedEvents
	replaced *store.KeyValue // nil: the object is new
}

func (r *recentEvents) dropLater(e cachedEvent) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.events = append(r.events, e); len(r.events) == 1 {
		time.AfterFunc(eventCacheTime, r.dropCaches)
	}
}

func (r *recentEvents) dropCaches() {
	r.mu.Lock()
	events := r.events
	r.events = nil
	r.mu.Unlock()
	for _, e := range events {
		e.decoded.mu.Lock()
		e.decoded.byCoder = nil
		e.decoded.mu.Unlock()
		if e.replaced == nil {
			continue
		}
		if k := decodedObjectsOf(e.replaced); k != nil {
			k.dropDecoded()
		}
	}
}

func newDecodedEvent(ctx context.Context, c *coder, e *store.Event) (*decodedEvent, error) {
	if e.KV == nil {
		return &decodedEvent{}, nil
	}
	obj, err := c.readShared(ctx, e.KV)
	if err != nil {
		return nil, err
	}
	now, err := newCachingObject(obj)
	return &decodedEvent{now: now}, err
}

// readPrevious returns the object before the event, with the event's revision:
// a watch whose selector no longer matches sends it as deleted.
func (ch *decodedEvent) readPrevious(ctx context.Context, c *coder, e *store.Event) (*cachingObject, error) {
	ch.once.Do(func() {
		var obj runtime.Object
		if obj, ch.err = c.readShared(ctx, e.PrevKV); ch.err != nil {
			if e.KV == nil {
				ch.err = deletedCorruptError(ch.err)
			}
			return
		}
		if obj, ch.err = withRevision(obj, e.Revision); ch.err == nil {
			ch.prev, ch.err = newCachingObject(obj)
		}
	})
	return ch.prev, ch.err
}

// deletedCorruptError reports the deletion of an object that could not be
// decoded.
func deletedCorruptError(err error) error {
	if _, ok := errors.AsType[*CorruptError](err); !ok {
		return err
	}
	return &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: http.StatusInternalServerError,
		Reason:  metav1.StatusReasonStoreReadError,
		Message: "saw a DELETED event, but object data is corrupt: " + err.Error(),
	}}
}

// readForWatch returns an object of the state with which a watch begins.
func (s *Storage) readForWatch(ctx context.Context, c *coder, e *store.KeyValue) (*cachingObject, error) {
	obj, err := c.readShared(ctx, e)
	if err != nil {
		return nil, err
	}
	return newCachingObject(obj)
}
