package storage

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/value"

	"skein.dev/skein/api/store"
)

// ErrClaimed is wrapped by the error of a write that needs a key (a cluster IP,
// a node port) that another object holds.
var ErrClaimed = errors.New("already claimed")

// ClaimError names the key that another object holds.
type ClaimError struct{ Key string }

func (e *ClaimError) Error() string { return fmt.Sprintf("%s: %v", e.Key, ErrClaimed) }

// Unwrap makes errors.Is(err, ErrClaimed) hold.
func (e *ClaimError) Unwrap() error { return ErrClaimed }

// CorruptError reports a stored value that cannot be decoded and never will be:
// only an unsafe deletion removes it.
type CorruptError struct{ Cause error }

func (e *CorruptError) Error() string { return e.Cause.Error() }

// Unwrap returns the cause.
func (e *CorruptError) Unwrap() error { return e.Cause }

// Deletable marks values that t cannot open as corrupt, so that they can be
// removed by an unsafe deletion; without it they are an internal error.
func Deletable(t value.Transformer) value.Transformer { return deletable{t} }

type deletable struct{ value.Transformer }

func (d deletable) TransformFromStorage(ctx context.Context, data []byte, dataCtx value.Context) ([]byte, bool, error) {
	out, stale, err := d.Transformer.TransformFromStorage(ctx, data, dataCtx)
	if err != nil {
		return nil, false, &CorruptError{Cause: fmt.Errorf("data from the storage is not transformable: %w", err)}
	}
	return out, stale, nil
}

// asCorruptObjError converts a decoding error to upstream's CorruptObjError, by
// which the registry allows an unsafe deletion.
func asCorruptObjError(key string, err error) error {
	if c, ok := errors.AsType[*CorruptError](err); ok {
		return storage.NewCorruptObjError(key, c)
	}
	return err
}

// StoreError converts an error of the store to an API status. Only errors after
// which certainly nothing has changed carry Retry-After: client-go repeats any
// request on a 5xx that has it, creates included, and the store would apply the
// repetition as a second request.
func StoreError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, store.ErrNoQuorum):
		return outageError(http.StatusServiceUnavailable, metav1.StatusReasonServiceUnavailable, store.ErrNoQuorum, err)
	case errors.Is(err, store.ErrNoSpace):
		return outageError(http.StatusInsufficientStorage, metav1.StatusReasonInternalError, store.ErrNoSpace, err)
	case errors.Is(err, store.ErrUnknown): // even if joined with other errors
		return apierrors.NewTimeoutError(err.Error(), 0)
	case errors.Is(err, store.ErrClosed):
		return statusError(http.StatusServiceUnavailable, metav1.StatusReasonServiceUnavailable, 1, err)
	case errors.Is(err, store.ErrOverloaded):
		return apierrors.NewTooManyRequests(err.Error(), 1)
	case errors.Is(err, store.ErrTooLarge):
		return apierrors.NewRequestEntityTooLargeError(err.Error())
	case errors.Is(err, store.ErrFenced):
		return statusError(http.StatusForbidden, metav1.StatusReasonForbidden, 0, err)
	case errors.Is(err, store.ErrCompacted):
		return apierrors.NewResourceExpired("the requested resource version is no longer available")
	case errors.Is(err, context.DeadlineExceeded):
		return apierrors.NewTimeoutError("request did not complete within the allotted timeout", 0)
	}
	return err
}

// The causes of an outage, one for each peer that is at fault.
const (
	causeSilent metav1.CauseType = "PeerDoesNotAnswer"
	causeFull   metav1.CauseType = "DiskFull"
	causeFailed metav1.CauseType = "DiskFails"
)

// outageError returns the status of a request that no quorum could serve. Its
// message is for the person at the terminal: it names the peers at fault, not
// what the store tried. It has Retry-After only if no peer is at fault: client-go
// would repeat for a minute in silence, and the user is better told at once.
func outageError(code int32, reason metav1.StatusReason, kind, err error) error {
	st := metav1.Status{Status: metav1.StatusFailure, Code: code, Reason: reason, Message: kind.Error()}
	if o, ok := errors.AsType[*store.Outage](err); ok {
		st.Message, st.Details = o.Error(), &metav1.StatusDetails{}
		if o.Voters > 0 && o.Available() == o.Voters && !errors.Is(err, store.ErrUnknown) {
			st.Details.RetryAfterSeconds = 1
		}
		for _, peer := range o.Unreachable {
			st.Details.Causes = append(st.Details.Causes, metav1.StatusCause{Type: causeSilent, Message: peer})
		}
		for _, peer := range o.DiskFailed {
			st.Details.Causes = append(st.Details.Causes, metav1.StatusCause{Type: causeFailed, Message: peer})
		}
		for _, peer := range o.DiskFull {
			st.Details.Causes = append(st.Details.Causes, metav1.StatusCause{Type: causeFull, Message: peer})
		}
	}
	if errors.Is(err, store.ErrUnknown) {
		st.Message += "; the change may still be applied once writes are possible again"
	}
	return &apierrors.StatusError{ErrStatus: st}
}

func statusError(code int32, reason metav1.StatusReason, retry int32, err error) error {
	st := metav1.Status{
		Status:  metav1.StatusFailure,
		Code:    code,
		Reason:  reason,
		Message: err.Error(),
	}
	if retry > 0 {
		st.Details = &metav1.StatusDetails{RetryAfterSeconds: retry}
	}
	return &apierrors.StatusError{ErrStatus: st}
}
