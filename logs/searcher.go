package logs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/request"
	corelisters "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/member"
	"skein.dev/skein/logs/query"
	"skein.dev/skein/logs/record"
)

const (
	// writeWithin is how long a client may take to read its answer.
	writeWithin = 15 * time.Second
	// answerWithin bounds the wait for a machine.
	answerWithin = scanWithin + 2*time.Second
	// maxAnswerBytes is more than the answer to a search can have.
	maxAnswerBytes = query.MaxResultBytes + 4*record.MaxText
)

// SearcherConfig says whom a peer asks for lines, and for its callers' rights.
type SearcherConfig struct {
	Mesh *history.Mesh
	// Allow returns nil if the API's authorizers allow one of the ways.
	Allow      func(ctx context.Context, ways ...authorizer.Attributes) error
	Namespaces corelisters.NamespaceLister
}

// Searcher searches the logs of all machines. It is safe for concurrent use.
type Searcher struct {
	cfg   SearcherConfig
	codec record.Codec
	turns *turns
}

// NewSearcher returns a searcher, which needs no goroutine.
func NewSearcher(c SearcherConfig) *Searcher {
	return &Searcher{cfg: c, turns: newTurns()}
}

var errNoUser = query.Refusal{Status: http.StatusUnauthorized, Reason: "the user is not known"}

// ServeInTurn waits for the turn of the request's user, and answers with what find returns, as
// JSON. The turn stands for the answer's memory, too: a client that does not read loses both.
func (s *Searcher) ServeInTurn(w http.ResponseWriter, r *http.Request, find func() (any, error)) {
	who, ok := request.UserFrom(r.Context())
	if !ok {
		query.WriteError(w, errNoUser)
		return
	}
	if err := s.turns.takeTurn(r.Context(), who.GetName()); err != nil {
		query.WriteError(w, err)
		return
	}
	defer s.turns.endTurn(who.GetName())
	found, err := find()
	control := http.NewResponseController(w)
	_ = control.SetWriteDeadline(time.Now().Add(writeWithin)) // only a test's writer has none
	defer func() { _ = control.SetWriteDeadline(time.Time{}) }()
	if err != nil {
		query.WriteError(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(found) // the client has gone
}

// Search answers a query, whose Grants it sets, for the user of ctx. It is called within
// [Searcher.ServeInTurn]. Its errors are for that user, and are [query.Refusal]s.
func (s *Searcher) Search(ctx context.Context, q query.Query) (query.Found, error) {
	plan, err := query.Compile(q)
	if err != nil {
		return query.Found{}, query.Refusal{Status: http.StatusBadRequest, Reason: err.Error()}
	}
	who, ok := request.UserFrom(ctx)
	if !ok {
		return query.Found{}, errNoUser
	}
	if plan.Grants, err = s.findGrants(ctx, who, q); err != nil {
		return query.Found{}, err
	}
	if len(plan.Grants) == 0 {
		return query.Found{Lines: &record.Batch{}}, nil
	}
	return s.gatherAnswers(ctx, plan), nil
}

var errIncomplete = errors.New("its search was incomplete")

func (s *Searcher) gatherAnswers(ctx context.Context, plan *query.Plan) query.Found {
	question, _ := json.Marshal(plan.Query) // strings and numbers
	asking, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	var merging sync.Mutex // guards merger and found; so one answer at a time is decompressed
	var found query.Found
	merger := plan.NewMerger()
	failures := s.cfg.Mesh.Gather(asking, searchPath, question, func(from member.Peer, r io.Reader) error {
		data, err := io.ReadAll(io.LimitReader(r, maxAnswerBytes))
		if err != nil {
			return fmt.Errorf("read logs: %w", err)
		}
		merging.Lock()
		defer merging.Unlock()
		a, err := decodeAnswer(&s.codec, data)
		if err != nil {
			return err
		}
		if a.more && from.Worker && plan.Kind == query.Counts { // More fails such a query, for all machines
			a.more, a.incomplete = false, true
		}
		found.More = found.More || a.more
		if err := merger.Merge(asking, string(from.Name), a.lines, func(s *record.Stream) bool { return mayTellOf(from, s) }); err != nil {
			return err
		}
		if a.incomplete {
			return errIncomplete
		}
		return nil
	})
	for _, f := range failures {
		s.cfg.Mesh.Log.DebugContext(ctx, "log search is missing the results of a machine", "peer", f.Machine, "err", f.Err)
		found.Missing = append(found.Missing, string(f.Machine))
	}
	lines, more := merger.Finish()
	found.Lines, found.More = lines, found.More || more
	return found
}

// ServeHTTP answers logsearch.Path.
func (s *Searcher) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet {
		w.Header().Set("Allow", http.MethodGet)
		http.Error(w, "want GET", http.StatusMethodNotAllowed)
		return
	}
	q, err := parseParameters(r.URL.Query(), time.Now())
	if err != nil {
		query.WriteError(w, err)
		return
	}
	s.ServeInTurn(w, r, func() (any, error) {
		found, err := s.Search(r.Context(), q)
		if err != nil {
			return nil, err
		}
		return describeLines(found), nil
	})
}

func describeLines(found query.Found) logsearch.Result {
	result := logsearch.Result{Lines: []logsearch.Line{}, More: found.More, Missing: append([]string{}, found.Missing...)}
	for l := range found.Lines.Lines() {
		result.Lines = append(result.Lines, logsearch.Line{
			Time: time.Unix(0, l.Time).UTC(), Source: l.Stream.Source, Namespace: l.Stream.Namespace, Pod: l.Stream.Pod,
			Container: l.Stream.Container, Node: l.Stream.Node, Stream: l.Stream.Output, Text: string(l.Text),
		})
	}
	return result
}

// parseParameters reads those of logsearch.Path. Without until, lines of a clock that is far ahead
// are left out: they would be the newest in each search.
func parseParameters(params url.Values, now time.Time) (query.Query, error) {
	q := query.Query{Kind: query.Lines, Limit: logsearch.DefaultLimit, Until: now.Add(member.MaxClockSkew).UnixNano()}
	texts := map[string]*string{
		"namespace": &q.Namespace, "pod": &q.Pod, "container": &q.Container, "node": &q.Node, "selector": &q.Selector, "words": &q.Words,
		"source": (*string)(&q.Source),
	}
	times := map[string]*int64{"since": &q.Since, "until": &q.Until}
	for name := range params {
		value := params.Get(name)
		var err error
		switch {
		case value == "" || name == "timeout": // client-go adds it, and the API server obeys it
		case texts[name] != nil:
			*texts[name] = value
		case times[name] != nil:
			at, err := time.Parse(time.RFC3339, value)
			if err != nil {
				return q, fmt.Errorf("%s %q: want a time such as 2026-12-24T18:00:00Z", name, value)
			}
			*times[name] = query.ClampTime(at)
		case name == "limit":
			if q.Limit, err = strconv.Atoi(value); err != nil {
				return q, fmt.Errorf("limit %q: want a number", value)
			}
		default:
			return q, fmt.Errorf("unknown parameter %q", name)
		}
	}
	return q, nil
}
