package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"k8s.io/apiserver/pkg/storage/value"

	"skein.dev/skein/api/store"
)

// Server answers at [Path] and [KeptPath], behind authorization.
type Server struct {
	Store  store.Store
	Sealer value.Transformer
	// Recorded says whether a peer of that name is on record.
	Recorded func(peer string) bool
}

// ReadState returns schedule and results as this replica has them.
func (s *Server) ReadState(ctx context.Context) (State, error) {
	r := records{s.Store, s.Sealer}
	return r.readState(ctx, s.Store.Local(), s.Recorded, time.Now())
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var reply any
	var err error
	switch {
	case r.URL.Path == KeptPath && r.Method == http.MethodGet:
		reply, err = s.listKept(r.Context())
	case r.URL.Path != Path:
		http.NotFound(w, r)
		return
	case r.Method == http.MethodPut:
		if err = s.setSchedule(w, r); err == nil {
			reply, err = s.ReadState(r.Context())
		}
	case r.Method == http.MethodDelete:
		if err = s.Set(r.Context(), nil); err == nil {
			reply, err = s.ReadState(r.Context())
		}
	case r.Method == http.MethodGet:
		if _, err = s.Store.Current(r.Context()); err == nil { // what was set through another peer, too
			reply, err = s.ReadState(r.Context())
		}
	default:
		http.Error(w, "only GET, PUT and DELETE are allowed", http.StatusMethodNotAllowed)
		return
	}
	if err != nil {
		code := http.StatusServiceUnavailable
		if _, bad := errors.AsType[*badSchedule](err); bad {
			code = http.StatusUnprocessableEntity
		}
		http.Error(w, describeError(err), code)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(reply) // the client has gone
}

// badSchedule is the error of a schedule that is refused.
type badSchedule struct{ error }

func (b *badSchedule) Unwrap() error { return b.error }

const (
	maxSchedule = 64 << 10
	// tryWithin is how long the place of a new schedule may take to answer.
	tryWithin = 15 * time.Second
)

// setSchedule replaces the schedule by the one in the request, if this peer reaches its place.
func (s *Server) setSchedule(w http.ResponseWriter, r *http.Request) error {
	next := &Schedule{}
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxSchedule)).Decode(next); err != nil {
		return &badSchedule{fmt.Errorf("read the schedule: %w", err)}
	}
	ctx, records := r.Context(), records{s.Store, s.Sealer}
	if next.Shared() && next.SecretKey == "" { // of the place that it has already
		old, err := records.readSchedule(ctx, s.Store.Local())
		if err != nil {
			return err
		}
		if old != nil && old.Location == next.Location && old.Endpoint == next.Endpoint {
			next.AccessKey, next.SecretKey = old.AccessKey, old.SecretKey
		}
	}
	if err := next.Check(time.Now()); err != nil {
		return &badSchedule{err}
	}
	place, err := next.Open()
	if err != nil {
		return &badSchedule{err}
	}
	within, cancel := context.WithTimeout(ctx, tryWithin)
	defer cancel()
	if _, err := place.List(within); err != nil {
		return &badSchedule{err}
	}
	return s.Set(ctx, next)
}

// Set replaces the schedule, by nil to end it.
func (s *Server) Set(ctx context.Context, next *Schedule) error {
	r := records{s.Store, s.Sealer}
	return r.writeSchedule(ctx, next)
}

// listKept returns the backups in the schedule's place, the newest first.
func (s *Server) listKept(ctx context.Context) ([]Located, error) {
	r := records{s.Store, s.Sealer}
	schedule, err := r.readSchedule(ctx, s.Store.Local())
	if err != nil || schedule == nil {
		return []Located{}, err
	}
	if !schedule.Shared() {
		out := []Located{}
		results, err := readResults(s.Store.Local(), schedule)
		for _, peer := range slices.Sorted(maps.Keys(results)) {
			out = append(out, Locate(results[peer].Kept, peer)...)
		}
		return out, err
	}
	place, err := schedule.Open()
	if err != nil {
		return nil, err
	}
	all, err := place.List(ctx)
	SortNewestFirst(all)
	return Locate(all, ""), err
}
