// Package loki serves logs in the shape of Loki's HTTP API, as far as Grafana's data source reads
// it. It takes no lines.
//
// Its invariant: what it does not understand of LogQL is an error, never ignored.
package loki

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/logs/query"
	"skein.dev/skein/logs/record"
)

// Path is below which the API is.
const Path = "/loki/api/v1/"

const (
	defaultLimit = 100
	maxFormBytes = 64 << 10
	maxSelectors = 8 // of one request for series
)

// Searcher searches the logs of all machines.
type Searcher interface {
	// ServeInTurn answers a request with what find returns, when it is its user's turn.
	ServeInTurn(w http.ResponseWriter, r *http.Request, find func() (any, error))
	// Search answers a query for the user of ctx, within such a turn.
	Search(ctx context.Context, q query.Query) (query.Found, error)
}

// Handler serves Path.
type Handler struct{ Searcher Searcher }

// call is one request.
type call struct {
	searcher Searcher
	params   url.Values
	now      time.Time
	warnings []string
}

// ServeHTTP implements http.Handler.
func (h Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxFormBytes)
	if err := r.ParseForm(); err != nil {
		query.WriteError(w, err)
		return
	}
	c := &call{searcher: h.Searcher, params: r.Form, now: time.Now()}
	h.Searcher.ServeInTurn(w, r, func() (any, error) {
		data, err := c.answerPath(r.Context(), strings.TrimPrefix(r.URL.Path, Path))
		return struct {
			Status   string   `json:"status"`
			Data     any      `json:"data"`
			Warnings []string `json:"warnings,omitempty"`
		}{"success", data, c.warnings}, err
	})
}

func (c *call) answerPath(ctx context.Context, path string) (any, error) {
	switch parts := strings.Split(path, "/"); {
	case path == "query_range":
		return c.answerRange(ctx)
	case path == "query":
		return c.answerInstant(ctx)
	case path == "series":
		return c.listSeries(ctx, slices.Concat(c.params["match[]"], c.params["match"]))
	case path == "labels" || path == "label":
		return c.listOfLabels(ctx, func(labels map[string]string) []string { return slices.Collect(maps.Keys(labels)) })
	case len(parts) == 3 && parts[0] == "label" && parts[2] == "values":
		return c.listOfLabels(ctx, func(labels map[string]string) []string { return strings.Fields(labels[parts[1]]) })
	}
	return nil, query.Refusal{Status: http.StatusNotFound, Reason: "Skein supports only these Loki endpoints: query_range, query, labels, label/NAME/values and series"}
}

// searchLogs completes q with the expression. A namespace or source that it names spares the questions
// for the user's rights in all others.
func (c *call) searchLogs(ctx context.Context, e expression, q query.Query) (query.Found, error) {
	q.Matchers, q.Filters = e.matchers, e.filters
	for _, m := range e.matchers {
		switch {
		case m.Regexp || m.Not:
		case m.Label == "namespace":
			q.Namespace = m.Value
		case m.Label == "source":
			q.Source = logsearch.Source(m.Value)
		}
	}
	found, err := c.searcher.Search(ctx, q)
	if len(found.Missing) > 0 {
		c.warnings = append(c.warnings, "incomplete results from "+strings.Join(found.Missing, ", "))
	}
	return found, err
}

// parseTime reads a parameter: nanoseconds or seconds since 1970, or RFC 3339.
func (c *call) parseTime(name string, otherwise time.Time) (time.Time, error) {
	const secondsDigits = 10
	text := c.params.Get(name)
	if text == "" {
		return otherwise, nil
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && len(text) > secondsDigits {
		return time.Unix(0, n), nil
	}
	if seconds, err := strconv.ParseFloat(text, 64); err == nil && seconds >= 0 && seconds < 1e10 {
		return time.UnixMicro(int64(math.Round(seconds * 1e6))), nil
	}
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return at, fmt.Errorf("%s %q: want a Unix timestamp or an RFC 3339 time", name, text)
	}
	return at, nil
}

// parseDuration reads a parameter: seconds, or a duration such as 5m.
func (c *call) parseDuration(name string, otherwise time.Duration) (time.Duration, error) {
	text := c.params.Get(name)
	if text == "" {
		return otherwise, nil
	}
	if seconds, err := strconv.ParseFloat(text, 64); err == nil && seconds >= 1e-3 && seconds < 1e9 {
		return time.Duration(seconds * 1e9), nil
	}
	d, err := model.ParseDuration(text)
	if err != nil || d <= 0 {
		return 0, fmt.Errorf("%s %q: want a positive duration such as 5m", name, text)
	}
	return time.Duration(d), nil
}

// parseSpan reads start, end and since, in nanoseconds. Without any the span ends now and has the given length.
func (c *call) parseSpan(length time.Duration) (start, end int64, err error) {
	length, lengthErr := c.parseDuration("since", length)
	last, endErr := c.parseTime("end", c.now)
	first, startErr := c.parseTime("start", last.Add(-length))
	if err = cmp.Or(lengthErr, endErr, startErr); err == nil && last.Before(first) {
		err = errors.New("end is before start")
	}
	return query.ClampTime(first), query.ClampTime(last), err
}

// result is the data of a query's answer.
type result struct {
	Type   string `json:"resultType"`
	Result any    `json:"result"`
}

func (c *call) answerRange(ctx context.Context) (any, error) {
	e, parseErr := parseExpression(c.params.Get("query"))
	start, end, spanErr := c.parseSpan(time.Hour)
	step, stepErr := c.parseDuration("step", max(time.Duration(end-start)/250, time.Second).Truncate(time.Second))
	if err := cmp.Or(parseErr, spanErr, stepErr); err != nil {
		return nil, err
	}
	if !e.isNumber && e.over == 0 {
		return c.answerLines(ctx, e, start, end)
	}
	all, err := c.evaluateMetric(ctx, e, steps{start, end, int64(step)})
	return result{"matrix", all}, err
}

func (c *call) answerInstant(ctx context.Context) (any, error) {
	e, parseErr := parseExpression(c.params.Get("query"))
	at, timeErr := c.parseTime("time", c.now)
	if err := cmp.Or(parseErr, timeErr); err != nil {
		return nil, err
	}
	if !e.isNumber && e.over == 0 {
		return nil, errors.New("log queries cannot be instant queries: use query_range")
	}
	all, err := c.evaluateMetric(ctx, e, steps{query.ClampTime(at), query.ClampTime(at), max(int64(e.over), 1)})
	for _, s := range all {
		s.Value, s.Values = s.Values[0], nil
	}
	return result{"vector", all}, err
}

type stream struct {
	Labels map[string]string `json:"stream"`
	Values [][2]string       `json:"values"` // nanoseconds and text
}

func (c *call) answerLines(ctx context.Context, e expression, start, end int64) (any, error) {
	limit, err := strconv.Atoi(cmp.Or(c.params.Get("limit"), strconv.Itoa(defaultLimit)))
	direction := strings.ToLower(cmp.Or(c.params.Get("direction"), "backward"))
	switch {
	case err != nil:
		return nil, fmt.Errorf("limit %q: want a number", c.params.Get("limit"))
	case direction != "backward" && direction != "forward":
		return nil, fmt.Errorf("direction %q: want backward or forward", direction)
	case c.params.Get("interval") != "":
		return nil, errors.New("interval is not supported: Skein returns all matching lines")
	}
	q := query.Query{Kind: query.Lines, Since: start, Until: end, Limit: limit, Oldest: direction == "forward"}
	found, err := c.searchLogs(ctx, e, q)
	if err != nil {
		return nil, err
	}
	if found.More && found.Lines.Len() < limit {
		c.warnings = append(c.warnings, "too many lines match for one response")
	}
	lines := slices.Collect(found.Lines.Lines())
	if !q.Oldest {
		slices.Reverse(lines)
	}
	streams, known := []*stream{}, map[record.Stream]*stream{}
	for _, l := range lines {
		key := *l.Stream
		if key.NamespaceUID = ""; known[key] == nil {
			known[key] = &stream{Labels: key.FlatLabels()}
			streams = append(streams, known[key])
		}
		known[key].Values = append(known[key].Values, [2]string{strconv.FormatInt(l.Time, 10), string(l.Text)})
	}
	return result{"streams", streams}, nil
}

// listSeries returns the labels of each stream that one of the selectors matches; of all without any.
func (c *call) listSeries(ctx context.Context, selectors []string) ([]map[string]string, error) {
	start, end, err := c.parseSpan(6 * time.Hour)
	if err != nil {
		return nil, err
	}
	if len(selectors) > maxSelectors {
		return nil, fmt.Errorf("there are more than %d selectors", maxSelectors)
	} else if len(selectors) == 0 {
		selectors = []string{""}
	}
	all, seen := []map[string]string{}, map[record.Stream]bool{}
	for _, selector := range selectors {
		e, err := parseExpression(cmp.Or(selector, "{}"))
		if err != nil {
			return nil, err
		}
		if e.isNumber || e.over > 0 || len(e.filters) > 0 {
			return nil, fmt.Errorf("%.30q: want only a stream selector", selector)
		}
		found, err := c.searchLogs(ctx, e, query.Query{Kind: query.Streams, Since: start, Until: end})
		if err != nil {
			return nil, err
		}
		if found.More {
			c.warnings = append(c.warnings, "too many streams match for one response")
		}
		for l := range found.Lines.Lines() {
			key := *l.Stream
			if key.NamespaceUID = ""; !seen[key] {
				seen[key], all = true, append(all, key.FlatLabels())
			}
		}
	}
	return all, nil
}

// listOfLabels returns, sorted and each once, what pick takes from the labels of the streams that match.
func (c *call) listOfLabels(ctx context.Context, pick func(labels map[string]string) []string) ([]string, error) {
	all, err := c.listSeries(ctx, []string{c.params.Get("query")})
	picked := []string{}
	for _, labels := range all {
		picked = append(picked, pick(labels)...)
	}
	slices.Sort(picked)
	return slices.Compact(picked), err
}
