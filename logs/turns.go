package logs

import (
	"context"
	"net/http"
	"sync"
	"time"

	"skein.dev/skein/internal/lib/change"
	"skein.dev/skein/logs/query"
)

const (
	// maxTurns bounds the requests that one peer works on. A further one waits for waitWithin, but
	// only while a turn ends every moveWithin: all panels of a Grafana are one user, and ask at once.
	maxTurns   = 4
	moveWithin = 10 * time.Second
	waitWithin = 40 * time.Second
)

// turns admits requests, one of each user at a time. It is safe for concurrent use.
type turns struct {
	mu    sync.Mutex // guards the fields below
	users map[string]bool
	freed change.Signal // when a turn ends
}

func newTurns() *turns { return &turns{users: map[string]bool{}} }

// takeTurn waits until it is the user's turn, which endTurn must end. Its error is a [query.Refusal].
func (t *turns) takeTurn(ctx context.Context, user string) error {
	ctx, cancel := context.WithTimeout(ctx, waitWithin)
	defer cancel()
	for {
		t.mu.Lock()
		isFree, freed := len(t.users) < maxTurns && !t.users[user], t.freed.Next()
		if isFree {
			t.users[user] = true
		}
		t.mu.Unlock()
		if isFree {
			return nil
		}
		select {
		case <-freed:
			continue
		case <-time.After(moveWithin):
		case <-ctx.Done():
		}
		return query.Refusal{Status: http.StatusTooManyRequests, Reason: "too many searches are running"}
	}
}

func (t *turns) endTurn(user string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.users, user)
	t.freed.Notify()
}
