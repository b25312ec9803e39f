package query

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/util/annotations"

	"skein.dev/skein/monitor/store"
)

const (
	maxSteps     = 11_000 // as in Prometheus
	maxSelectors = 100
	// Times are within so many seconds of 1970: the engine counts nanoseconds.
	maxSeconds = math.MaxInt64 / 1_000_000_000 / 2
)

func (e *Engine) answerInstant(ctx context.Context, r Request) (Reply, error) {
	at, err := r.readTime("time", time.Now())
	if err != nil {
		return Reply{}, err
	}
	return e.answerQuery(ctx, r, span{start: at, end: at})
}

func (e *Engine) answerRange(ctx context.Context, r Request) (Reply, error) {
	var when span
	var err error
	if when.start, err = parseTime(r.Form.Get("start")); err != nil {
		return Reply{}, refuseParameter("start", err)
	}
	if when.end, err = parseTime(r.Form.Get("end")); err != nil {
		return Reply{}, refuseParameter("end", err)
	}
	if when.step, err = parseDuration(r.Form.Get("step")); err != nil {
		return Reply{}, refuseParameter("step", err)
	}
	if when.end.Before(when.start) {
		return Reply{}, refuseParameter("end", errors.New("it is before the start"))
	}
	if when.end.Sub(when.start)/when.step > maxSteps {
		return Reply{}, refuseParameter("step", fmt.Errorf("it yields more than %d points per series", maxSteps))
	}
	return e.answerQuery(ctx, r, when)
}

func (e *Engine) answerQuery(ctx context.Context, r Request, when span) (Reply, error) {
	expr := r.Form.Get("query")
	result, _, err := e.evaluateQuery(ctx, e.newView(r.Namespace, store.User), expr, when)
	if err != nil {
		return Reply{}, err
	}
	switch v := result.Value.(type) {
	case promql.Vector:
		result.Value, err = applyLimit(r, v, &result.Warnings)
	case promql.Matrix:
		result.Value, err = applyLimit(r, v, &result.Warnings)
	}
	return newReply(result.Value, result.Warnings, expr), err
}

func answerFormat(_ context.Context, r Request) (Reply, error) {
	parsed, err := parseChecked(r.Form.Get("query"), span{})
	if err != nil {
		return Reply{}, refuseParameter("query", err)
	}
	return Reply{Data: parsed.Pretty(0)}, nil
}

func (e *Engine) answerSeries(ctx context.Context, r Request) (Reply, error) {
	if !r.Form.Has("match[]") {
		return Reply{}, refuseParameter("match[]", errors.New("at least one is required"))
	}
	found, warnings, err := e.listSeries(ctx, r)
	if err == nil {
		found, err = applyLimit(r, found, &warnings)
	}
	return newReply(found, warnings, ""), err
}

// answerLabels answers with the values of the label that the path names; without one, with the names of labels.
func (e *Engine) answerLabels(ctx context.Context, r Request) (Reply, error) {
	name := r.PathValue("name")
	if strings.HasPrefix(name, "U__") { // how clients write names that a path cannot have
		name = model.UnescapeName(name, model.ValueEncodingEscaping)
	}
	var hasIt []*labels.Matcher
	if name != "" {
		hasIt = append(hasIt, labels.MustNewMatcher(labels.MatchNotEqual, name, ""))
	}
	series, warnings, err := e.listSeries(ctx, r, hasIt...)
	if err != nil {
		return Reply{}, err
	}
	found, err := applyLimit(r, pickLabels(series, name), &warnings)
	return newReply(found, warnings, ""), err
}

// listSeries returns the series that have samples in the request's time and match one of its
// selectors, if it has any, and all of also.
func (e *Engine) listSeries(ctx context.Context, r Request, also ...*labels.Matcher) ([]labels.Labels, annotations.Annotations, error) {
	start, err := r.readTime("start", time.Unix(0, 0))
	if err != nil {
		return nil, nil, err
	}
	end, err := r.readTime("end", time.Unix(maxSeconds, 0))
	if err != nil {
		return nil, nil, err
	}
	texts := r.Form["match[]"]
	if len(texts) > maxSelectors || len(strings.Join(texts, "")) > maxLength {
		return nil, nil, refuseParameter("match[]", errors.New("there are too many, or they are too long"))
	}
	if err := checkMatchers(texts...); err != nil {
		return nil, nil, refuseParameter("match[]", err)
	}
	selectors, err := newParser().ParseMetricSelectors(texts)
	if err != nil {
		return nil, nil, refuseParameter("match[]", err)
	}
	if len(selectors) == 0 {
		selectors = append(selectors, nil)
	}
	for i := range selectors {
		selectors[i] = append(selectors[i], also...)
	}
	q := querier{View: e.newView(r.Namespace, store.User), minTime: start.UnixMilli(), maxTime: end.UnixMilli()}
	return q.listSeries(ctx, selectors...)
}

// applyLimit cuts all to the request's parameter "limit", with a warning. It never returns nil.
func applyLimit[S ~[]E, E any](r Request, all S, warnings *annotations.Annotations) (S, error) {
	limit := uint64(0)
	if text := r.Form.Get("limit"); text != "" {
		var err error
		if limit, err = strconv.ParseUint(text, 10, 64); err != nil {
			return nil, refuseParameter("limit", err)
		}
	}
	if limit > 0 && uint64(len(all)) > limit {
		warnings.Add(errors.New("results truncated due to limit"))
		return all[:limit], nil
	}
	if all == nil {
		return S{}, nil
	}
	return all, nil
}

func (r Request) readTime(name string, absent time.Time) (time.Time, error) {
	if r.Form.Get(name) == "" {
		return absent, nil
	}
	t, err := parseTime(r.Form.Get(name))
	if err != nil {
		return t, refuseParameter(name, err)
	}
	return t, nil
}

// parseTime reads seconds since 1970, or RFC 3339. Times that are too far away stand for "ever".
func parseTime(text string) (time.Time, error) {
	seconds, err := strconv.ParseFloat(text, 64)
	if t, notRFC := time.Parse(time.RFC3339Nano, text); notRFC == nil {
		seconds, err = float64(t.UnixMilli())/1000, nil
	}
	if err != nil || math.IsNaN(seconds) {
		return time.Time{}, fmt.Errorf("%q is not a valid time", text)
	}
	return time.UnixMilli(int64(math.Round(1000 * min(max(seconds, -maxSeconds), maxSeconds)))), nil
}

// parseDuration reads seconds, or a duration such as 1m30s, of a millisecond or more.
func parseDuration(text string) (time.Duration, error) {
	seconds, err := strconv.ParseFloat(text, 64)
	if d, notUnits := model.ParseDuration(text); notUnits == nil {
		seconds, err = time.Duration(d).Seconds(), nil
	}
	if err != nil || math.IsNaN(seconds) || seconds < 0.001 || seconds > maxSeconds {
		return 0, fmt.Errorf("%q is not a duration of at least one millisecond", text)
	}
	return time.Duration(math.Round(1000*seconds)) * time.Millisecond, nil
}
