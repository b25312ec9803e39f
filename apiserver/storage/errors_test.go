package storage_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver/storage"
)

func TestOnlyWhatChangedNothingIsRetried(t *testing.T) {
	for _, c := range []struct {
		rule  string
		err   error
		code  int32
		retry int
	}{
		{"a write of unknown fate", store.ErrUnknown, http.StatusGatewayTimeout, 0},
		{"a request that ran out of time", errors.Join(store.ErrUnknown, context.DeadlineExceeded), http.StatusGatewayTimeout, 0},
		{"a write under way when the peer stopped", errors.Join(store.ErrClosed, store.ErrUnknown), http.StatusGatewayTimeout, 0},
		{"a write that met a full disk", errors.Join(store.ErrUnknown, store.ErrNoSpace), http.StatusInsufficientStorage, 0},
		{"no quorum", errors.Join(store.ErrUnknown, store.ErrNoQuorum), http.StatusServiceUnavailable, 0},
		{"a slow election", &store.Outage{Kind: store.ErrNoQuorum, Voters: 3}, http.StatusServiceUnavailable, 1},
		{"a write that was sent before it", errors.Join(store.ErrUnknown, &store.Outage{Kind: store.ErrNoQuorum, Voters: 3}), http.StatusServiceUnavailable, 0},
		{"a leader out of reach", &store.Outage{Kind: store.ErrNoQuorum, Voters: 3, Unreachable: []string{"a"}}, http.StatusServiceUnavailable, 0},
		{"a peer that had stopped before", store.ErrClosed, http.StatusServiceUnavailable, 1},
		{"a full queue", store.ErrOverloaded, http.StatusTooManyRequests, 1},
	} {
		t.Run(c.rule, func(t *testing.T) {
			var got apierrors.APIStatus
			if !errors.As(storage.StoreError(c.err), &got) {
				t.Fatalf("%v is no API status", c.err)
			}
			after, _ := apierrors.SuggestsClientDelay(storage.StoreError(c.err))
			if got.Status().Code != c.code || after != c.retry {
				t.Errorf("got %d and a retry after %ds, want %d and %ds", got.Status().Code, after, c.code, c.retry)
			}
		})
	}
}

func TestOutageIsToldInOneLineWithItsCauses(t *testing.T) {
	for rule, c := range map[string]struct {
		err    error
		want   string
		causes int
	}{
		"who is missing": {
			fmt.Errorf("read: %w", &store.Outage{Kind: store.ErrNoQuorum, Voters: 3, Unreachable: []string{"a", "b"}}),
			"no quorum: a and b do not answer (2 of 3 voters are needed)", 2,
		},
		"a full disk": {&store.Outage{Kind: store.ErrNoSpace, Voters: 1, DiskFull: []string{"a"}}, "the disk of a is full", 1},
		"a write that was sent": {
			errors.Join(store.ErrUnknown, &store.Outage{Kind: store.ErrNoQuorum, Voters: 1, Unreachable: []string{"a"}}),
			"no quorum: a does not answer, the only voter; the change may still be applied once writes are possible again", 1,
		},
		"an unknown cause": {store.ErrNoQuorum, store.ErrNoQuorum.Error(), 0},
	} {
		t.Run(rule, func(t *testing.T) {
			got, ok := errors.AsType[*apierrors.StatusError](storage.StoreError(c.err))
			if !ok {
				t.Fatalf("%v is no API status", c.err)
			}
			causes := 0
			if d := got.Status().Details; d != nil {
				causes = len(d.Causes)
			}
			if got.Status().Message != c.want || causes != c.causes {
				t.Errorf("got %q and %d causes, want %q and %d", got.Status().Message, causes, c.want, c.causes)
			}
		})
	}
}
