package snapshot

import (
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"time"

	"skein.dev/skein/api/store"
	"skein.dev/skein/backup/undo"
)

// PastRevisionServer serves undo.PastRevisionPath.
type PastRevisionServer struct {
	RevisionBefore func(ago time.Duration) (store.Revision, error)
}

func (s PastRevisionServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	ago, err := time.ParseDuration(query.Get("ago"))
	if at, bad := time.Parse(time.RFC3339, query.Get("at")); bad == nil {
		ago, err = time.Since(at), nil
	}
	if err != nil || ago < 0 {
		http.Error(w, "want a past time: a duration such as 3m, or a time such as 2026-02-03T04:05:06Z", http.StatusBadRequest)
		return
	}
	revision, err := s.RevisionBefore(ago)
	switch {
	case errors.Is(err, store.ErrCompacted):
		http.Error(w, "the cluster has no history for that time", http.StatusGone)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(undo.PastRevision{ResourceVersion: strconv.FormatInt(int64(revision), 10)}) // the client has gone
	}
}
