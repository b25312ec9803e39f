// Package query says which lines a search wants, and collects them within bounds.
//
// Its invariant: a line matches only if the query grants its source and namespace.
package query

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/labels"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/logs/record"
)

// Kind is what a query asks for.
type Kind string

// The kinds of queries.
const (
	Lines   Kind = "lines"   // the newest or oldest that match
	Streams Kind = "streams" // that have lines in the span
	Counts  Kind = "counts"  // of the lines that match, by time and labels
)

// Query is a search as it travels to the machines. What is empty matches all, but Grants.
type Query struct {
	Kind   Kind                       `json:"kind"`
	Grants map[logsearch.Source]Grant `json:"grants"`

	Source    logsearch.Source `json:"source,omitempty"`
	Namespace string           `json:"namespace,omitempty"`
	Pod       string           `json:"pod,omitempty"` // a * at its end stands for anything
	Container string           `json:"container,omitempty"`
	Node      string           `json:"node,omitempty"`
	Selector  string           `json:"selector,omitempty"` // of Kubernetes, on the pod's labels
	Matchers  []Condition      `json:"matchers,omitempty"` // on the stream's flat labels
	Words     string           `json:"words,omitempty"`    // docs/operate/logs.md has the syntax
	Filters   []Condition      `json:"filters,omitempty"`  // on the text

	// Since and Until are in nanoseconds since 1970; Until is excluded.
	Since int64 `json:"since"`
	Until int64 `json:"until"`

	Limit  int  `json:"limit,omitempty"`  // of Lines
	Oldest bool `json:"oldest,omitempty"` // Lines are the oldest that match, not the newest

	Step int64    `json:"step,omitempty"` // Counts are of spans of so many nanoseconds, from Since on
	By   []string `json:"by,omitempty"`   // and are kept apart by these flat labels
}

// Grant says which lines of one source the user may read.
type Grant struct {
	All bool `json:"all,omitempty"`
	// Namespaces has their UIDs by name: the lines of an earlier namespace of the name are another's.
	Namespaces map[string]string `json:"namespaces,omitempty"`
}

// Condition is a label matcher or a line filter of LogQL.
type Condition struct {
	Label string `json:"label,omitempty"` // of a matcher
	// Value is what the label equals, or the text contains.
	Value  string `json:"value"`
	Regexp bool   `json:"regexp,omitempty"`
	Not    bool   `json:"not,omitempty"`
}

const (
	maxConditions = 32
	maxTextBytes  = 4 << 10 // of words, a selector, a condition, or all regular expressions together
	maxRegexpSize = 4 << 10 // of all together, about in instructions
)

// To ignore case, the parser of regular expressions visits each character of a range: 125,000 for
// eight bytes.
var (
	ignoresCase = regexp.MustCompile(`\(\?[msU]*i`)
	wideRange   = regexp.MustCompile(`-(\\x\{|[^\x00-\x{7ff}])`)
)

// Plan is a query that is ready to match. It is not safe for concurrent use.
type Plan struct {
	Query

	selector                   labels.Selector
	matchers, filters          []func([]byte) bool
	terms                      []term
	hashes                     []uint64
	folded, shown, foldedShown []byte // room for the text that is being matched
}

// Compile checks a query. Its errors are for the user.
func Compile(q Query) (*Plan, error) {
	if err := q.checkBounds(); err != nil {
		return nil, err
	}
	p := &Plan{Query: q, terms: parseTerms(q.Words)}
	for _, t := range p.terms {
		p.hashes = t.appendHashes(p.hashes)
	}
	err := checkRegexps(slices.Concat(q.Matchers, q.Filters))
	if err != nil {
		return nil, err
	}
	if p.selector, err = labels.Parse(q.Selector); err != nil {
		return nil, fmt.Errorf("selector: %w", err)
	}
	if p.matchers, err = compileConditions(q.Matchers, true); err != nil {
		return nil, err
	}
	if p.filters, err = compileConditions(q.Filters, false); err != nil {
		return nil, err
	}
	return p, nil
}

func (q *Query) checkBounds() error {
	switch {
	case q.Kind != Lines && q.Kind != Streams && q.Kind != Counts:
		return fmt.Errorf("unknown kind %q", q.Kind)
	case q.Source != "" && !slices.Contains(logsearch.ListSources(), q.Source):
		return fmt.Errorf("source %q: want container, event or audit", q.Source)
	case q.Kind == Lines && (q.Limit < 1 || q.Limit > logsearch.MaxLimit):
		return fmt.Errorf("limit %d: must be between 1 and %d", q.Limit, logsearch.MaxLimit)
	case q.Kind == Counts && q.Step < 1:
		return errors.New("the step must be positive")
	case q.Since < 0 || q.Until < q.Since:
		return errors.New("the time range ends before it begins")
	case len(q.Words) > maxTextBytes || len(q.Selector) > maxTextBytes || len(q.Matchers)+len(q.Filters)+len(q.By) > maxConditions:
		return errors.New("the query is too long")
	}
	return nil
}

// compileConditions returns a test for each condition, on a whole value or on any part of it.
func compileConditions(conditions []Condition, whole bool) ([]func([]byte) bool, error) {
	var tests []func([]byte) bool
	for _, c := range conditions {
		if len(c.Value) > maxTextBytes {
			return nil, errors.New("the query is too long")
		}
		value := []byte(c.Value)
		test := func(text []byte) bool { return bytes.Contains(text, value) }
		switch {
		case c.Regexp:
			re, err := compileRegexp(c.Value, whole)
			if err != nil {
				return nil, err
			}
			test = re.Match
		case whole:
			test = func(text []byte) bool { return bytes.Equal(text, value) }
		}
		tests = append(tests, func(text []byte) bool { return test(text) != c.Not })
	}
	return tests, nil
}

// checkRegexps bounds what the regular expressions of a query cost to compile, and to match a
// line. Neither can be cancelled, and the library allows 128 MiB for each.
func checkRegexps(conditions []Condition) error {
	length, size := 0, 0
	for _, c := range conditions {
		if !c.Regexp {
			continue
		}
		if length += len(c.Value); length > maxTextBytes {
			return errors.New("the regular expressions are too long")
		}
		if ignoresCase.MatchString(c.Value) && wideRange.MatchString(c.Value) {
			return fmt.Errorf(`regular expression %.40q: with (?i) no range may end beyond U+07FF, or at \x{...}`, c.Value)
		}
		tree, err := syntax.Parse(c.Value, syntax.Perl)
		if err != nil {
			return err
		}
		if size += measureRegexp(tree); size > maxRegexpSize {
			return errors.New("the regular expressions are too large")
		}
	}
	return nil
}

func compileRegexp(pattern string, whole bool) (*regexp.Regexp, error) {
	if whole {
		pattern = "^(?s:" + pattern + ")$"
	}
	return regexp.Compile(pattern)
}

// measureRegexp returns about how many instructions an expression compiles to.
func measureRegexp(re *syntax.Regexp) int {
	size := 1 + len(re.Rune)
	for _, sub := range re.Sub {
		size += measureRegexp(sub)
	}
	return size * max(1, re.Min, re.Max)
}

// MatchStream reports whether the query wants lines of the stream, and the user may read them.
func (p *Plan) MatchStream(s *record.Stream) bool {
	grant := p.Grants[s.Source]
	if !grant.All && (s.NamespaceUID == "" || grant.Namespaces[s.Namespace] != s.NamespaceUID) {
		return false
	}
	if !matchName(p.Source, s.Source) || !matchName(p.Namespace, s.Namespace) || !matchName(p.Container, s.Container) || !matchName(p.Node, s.Node) {
		return false
	}
	if prefix, ok := strings.CutSuffix(p.Pod, "*"); ok && !strings.HasPrefix(s.Pod, prefix) || !ok && !matchName(p.Pod, s.Pod) {
		return false
	}
	if !p.selector.Empty() && !p.selector.Matches(labels.Set(s.PodLabels())) {
		return false
	}
	if len(p.matchers) == 0 {
		return true
	}
	flat := s.FlatLabels()
	for i, match := range p.matchers {
		if !match([]byte(flat[p.Matchers[i].Label])) {
			return false
		}
	}
	return true
}

func matchName[T ~string](wanted, name T) bool { return wanted == "" || wanted == name }

// Overlaps reports whether the query wants any time from minTime to maxTime, both included.
func (p *Plan) Overlaps(minTime, maxTime int64) bool { return maxTime >= p.Since && minTime < p.Until }

// MatchText reports whether a line's text has all words and passes all filters. It has what it has
// as it is written or as it is shown: see [Show].
func (p *Plan) MatchText(text []byte) bool {
	if len(p.filters)+len(p.terms) == 0 {
		return true
	}
	isEscaped := HasEscapes(text)
	if isEscaped {
		p.shown = Show(p.shown, text)
	}
	for i, passes := range p.filters {
		ok := passes(text)
		if isEscaped && ok == p.Filters[i].Not { // it is not in the text as it is written
			ok = passes(p.shown)
		}
		if !ok {
			return false
		}
	}
	if len(p.terms) == 0 {
		return true
	}
	if p.folded, p.foldedShown = Fold(p.folded, text), p.foldedShown[:0]; isEscaped {
		p.foldedShown = Fold(p.foldedShown, p.shown)
	}
	for _, t := range p.terms {
		if !t.isIn(p.folded) && !t.isIn(p.foldedShown) {
			return false
		}
	}
	return true
}

// MayMatchWithin reports whether data may contain a text that matches. One look at many encoded
// lines is cheaper than one at each. It looks for what word filters cannot tell of: the texts of
// line filters, and parts of words.
func (p *Plan) MayMatchWithin(data []byte) bool {
	return p.mayMatchAsWritten(data) || HasEscapes(data)
}

func (p *Plan) mayMatchAsWritten(data []byte) bool {
	for i, c := range p.Filters {
		if !c.Regexp && !c.Not && !p.filters[i](data) {
			return false
		}
	}
	i := slices.IndexFunc(p.terms, func(t term) bool { return t.openStart || t.openEnd })
	if i < 0 {
		return true
	}
	p.folded = Fold(p.folded, data)
	return bytes.Contains(p.folded, p.terms[i].text)
}

// WordHashes returns hashes that [AppendWordHashes] gives for every text that matches, as it is
// written or as it is shown.
func (p *Plan) WordHashes() []uint64 { return p.hashes }

// Offer gives result those lines of a batch that match. It fails only if ctx ends.
func (p *Plan) Offer(ctx context.Context, lines *record.Batch, result Result) error {
	return p.offerLines(ctx, lines, result, func(*record.Stream) bool { return true })
}

func (p *Plan) offerLines(ctx context.Context, lines *record.Batch, result Result, isBelieved func(*record.Stream) bool) error {
	verdicts := map[*record.Stream]bool{}
	for l := range lines.Lines() {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		matches, ok := verdicts[l.Stream]
		if !ok {
			matches = isBelieved(l.Stream) && p.MatchStream(l.Stream)
			verdicts[l.Stream] = matches
		}
		if matches {
			p.OfferLine(l, result)
		}
	}
	return nil
}

// OfferLine gives result a line of a stream that matches, if its time and text do, too.
func (p *Plan) OfferLine(l record.Line, result Result) {
	if p.Overlaps(l.Time, l.Time) && result.Wants(l.Time, l.Time) && p.MatchText(l.Text) {
		result.Add(l)
	}
}
