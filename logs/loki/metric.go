package loki

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"skein.dev/skein/logs/query"
	"skein.dev/skein/logs/record"
)

const (
	maxSteps  = 11_000  // of one series, as Prometheus has it
	maxPoints = 250_000 // of all series of an answer
)

var errTooManyPoints = errors.New("the response would have too many points: use a longer step, a shorter time range or fewer labels")

// steps are the instants at which a metric is evaluated, in nanoseconds: start and each step
// after it, up to end.
type steps struct{ start, end, step int64 }

// series is one of a matrix, with Values, or of a vector, with Value.
type series struct {
	Labels map[string]string `json:"metric"`
	Values [][]any           `json:"values,omitempty"`
	Value  []any             `json:"value,omitempty"`

	counts []record.Line
}

func (s *series) addPoint(at int64, value float64) {
	s.Values = append(s.Values, []any{float64(at/1e6) / 1e3, strconv.FormatFloat(value, 'f', -1, 64)})
}

// evaluateMetric returns the series that have points, each with the lines of the range that ends
// at a step. The machines count in spans of which both the range and the step are made.
func (c *call) evaluateMetric(ctx context.Context, e expression, at steps) ([]*series, error) {
	if (at.end-at.start)/at.step > maxSteps {
		return nil, errTooManyPoints
	}
	if e.isNumber {
		s := &series{Labels: map[string]string{}}
		for i := range (at.end-at.start)/at.step + 1 {
			s.addPoint(at.start+i*at.step, e.number)
		}
		return []*series{s}, nil
	}
	since := at.start - int64(e.over) + 1
	if since < 0 {
		return nil, fmt.Errorf("the range %v begins before 1970", e.over)
	}
	found, err := c.searchLogs(ctx, e, query.Query{Kind: query.Counts, Since: since, Until: at.end + 1, Step: findDivisor(at.step, int64(e.over)), By: e.by})
	if err != nil {
		return nil, err
	}
	if found.More {
		return nil, errTooManyPoints
	}
	all, points := []*series{}, 0
	for _, s := range groupCounts(found.Lines, e.by) {
		sumRanges(s, e, at)
		if points += len(s.Values); points > maxPoints {
			return nil, errTooManyPoints
		}
		if len(s.Values) > 0 {
			all = append(all, s)
		}
	}
	return all, nil
}

// findDivisor returns the greatest common one.
func findDivisor(a, b int64) int64 {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

// groupCounts returns a series for each combination of the labels' values, sorted by them.
func groupCounts(counts *record.Batch, by []string) []*series {
	byLabels, byStream := map[string]*series{}, map[*record.Stream]*series{}
	for l := range counts.Lines() {
		if byStream[l.Stream] == nil {
			labels := l.Stream.FlatLabels()
			maps.DeleteFunc(labels, func(name, _ string) bool { return !slices.Contains(by, name) })
			key := record.FormatLabels(labels)
			byLabels[key] = cmp.Or(byLabels[key], &series{Labels: labels})
			byStream[l.Stream] = byLabels[key]
		}
		byStream[l.Stream].counts = append(byStream[l.Stream].counts, l)
	}
	var all []*series
	for _, key := range slices.Sorted(maps.Keys(byLabels)) {
		all = append(all, byLabels[key])
	}
	return all
}

// sumRanges gives s a point at each step whose range has lines.
func sumRanges(s *series, e expression, at steps) {
	slices.SortFunc(s.counts, func(a, b record.Line) int { return cmp.Compare(a.Time, b.Time) })
	var sum uint64
	first, next := 0, 0 // the counts that are in sum
	for i := range (at.end-at.start)/at.step + 1 {
		end := at.start + i*at.step
		for ; next < len(s.counts) && s.counts[next].Time <= end; next++ {
			sum += s.counts[next].ID
		}
		for ; first < next && s.counts[first].Time <= end-int64(e.over); first++ {
			sum -= s.counts[first].ID
		}
		if sum > 0 && e.isRate {
			s.addPoint(end, float64(sum)/e.over.Seconds())
		} else if sum > 0 {
			s.addPoint(end, float64(sum))
		}
	}
}
