package query

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"skein.dev/skein/monitor/store"
)

// The engine cannot be stopped within one series, nor while it makes the labels of one step.
const (
	maxSubquerySteps = 200_000     // two days by the second
	maxPoints        = 100_000_000 // that a function reads of one series, in all its windows together
	maxGrownLabels   = 32 << 10    // bytes to which a query may bring the labels of a usual series
)

// Check returns why expr is refused as an instant query: it is no PromQL, or asks for what the
// engine's own limits do not catch.
func Check(expr string) error {
	_, err := parseChecked(expr, span{})
	return err
}

func parseChecked(expr string, when span) (parser.Expr, error) {
	if len(expr) > maxLength {
		return nil, fmt.Errorf("the query is longer than %d bytes", maxLength)
	}
	if err := cmp.Or(checkNesting(expr), checkMatchers(expr)); err != nil {
		return nil, err
	}
	parsed, err := newParser().ParseExpr(expr)
	if err != nil {
		return nil, err
	}
	if estimateLabels(parsed, labelSizes{value: 256, all: 1024}).all > maxGrownLabels {
		return nil, errors.New("the query would produce labels that are too long")
	}
	seconds, steps := when.end.Sub(when.start).Seconds(), 1.0
	if when.step > 0 {
		steps += seconds / when.step.Seconds()
	}
	if err := cmp.Or(checkSteps(parsed, seconds, steps), checkCountValues(parsed, when.step > 0, false)); err != nil {
		return nil, err
	}
	weight := 0
	return parsed, checkReplacements(parsed, &weight)
}

// checkReplacements checks the regular expressions of label_replace, and adds up their weight.
func checkReplacements(node parser.Node, total *int) (err error) {
	if call, ok := node.(*parser.Call); ok && call.Func.Name == "label_replace" {
		parser.Inspect(call.Args[4], func(n parser.Node, _ []parser.Node) error {
			if text, ok := n.(*parser.StringLiteral); ok {
				var weight int
				weight, err = WeighRegex(text.Val, MaxInstructions)
				*total += weight
			}
			return nil
		})
	}
	if *total > MaxRegexesWeight {
		return errLargeRegex
	}
	for child := range parser.ChildrenIter(node) {
		if err == nil {
			err = checkReplacements(child, total)
		}
	}
	return err
}

// checkCountValues refuses count_values where the series of all its steps, which may be any number,
// would get their labels changed at once.
func checkCountValues(node parser.Node, isRange, isRefused bool) error {
	switch n := node.(type) {
	case *parser.SubqueryExpr:
		isRefused = true
	case *parser.Call:
		isRefused = isRefused || isRange && (n.Func.Name == "label_replace" || n.Func.Name == "label_join")
	case *parser.AggregateExpr:
		if isRefused && n.Op == parser.COUNT_VALUES {
			return errors.New("count_values cannot be in a subquery, nor in label_replace or label_join of a range query")
		}
	}
	for child := range parser.ChildrenIter(node) {
		if err := checkCountValues(child, isRange, isRefused); err != nil {
			return err
		}
	}
	return nil
}

// labelSizes are the bytes of a series' longest label value, and of all its labels.
type labelSizes struct{ value, all float64 }

// estimateLabels returns how large a query may make labels, if those that it reads are no larger
// than read. Calls within each other multiply: ten that repeat a value ten times need gigabytes.
func estimateLabels(node parser.Node, read labelSizes) labelSizes {
	s := read
	for child := range parser.ChildrenIter(node) {
		of := estimateLabels(child, read)
		s = labelSizes{max(s.value, of.value), max(s.all, of.all)}
	}
	add := func(name string, value float64) {
		s = labelSizes{max(s.value, value), s.all + float64(len(name)) + value}
	}
	switch n := node.(type) {
	case *parser.Call:
		switch n.Func.Name {
		case "label_replace":
			replacement := n.Args[2].String()
			add(n.Args[1].String(), float64(len(replacement))+float64(strings.Count(replacement, "$"))*s.value)
		case "label_join":
			add(n.Args[1].String(), float64(len(n.Args)-3)*(s.value+float64(len(n.Args[2].String()))))
		case "absent", "absent_over_time": // they make labels of matchers
			add("", float64(n.Args[0].PositionRange().End-n.Args[0].PositionRange().Start))
		}
	case *parser.AggregateExpr:
		if n.Op == parser.COUNT_VALUES {
			const longestNumber = 330
			add(n.Param.String(), longestNumber)
		}
	case *parser.BinaryExpr:
		if n.VectorMatching != nil {
			for _, name := range n.VectorMatching.Include {
				add(name, s.value)
			}
		}
	}
	return s
}

// checkGrowth refuses to run a query over series to whose labels it may add more than maxBytes.
func checkGrowth(query parser.Expr, found [][]store.Found, maxBytes uint64) error {
	series, longest := 0, 0
	for _, all := range found {
		series += len(all)
		for _, f := range all {
			f.Labels.Range(func(l labels.Label) { longest = max(longest, len(l.Value)) })
		}
	}
	if float64(series)*estimateLabels(query, labelSizes{value: float64(longest)}).all > float64(maxBytes) {
		return ErrMemory
	}
	return nil
}

// checkSteps bounds the work on one series, if node is evaluated at so many steps over so many seconds.
func checkSteps(node parser.Node, seconds, steps float64) error {
	const densest = 5 * time.Second // as scrapes may be
	points := 0.0
	switch n := node.(type) {
	case *parser.MatrixSelector:
		points = steps * float64(min(n.Range, store.DefaultRetention)/densest)
	case *parser.SubqueryExpr:
		step := cmp.Or(n.Step, defaultStep).Seconds()
		points, seconds = steps*n.Range.Seconds()/step, seconds+n.Range.Seconds()
		if steps = seconds / step; steps > maxSubquerySteps {
			return fmt.Errorf("a subquery has more than %d steps", maxSubquerySteps)
		}
	}
	if points > maxPoints {
		return errors.New("a range is too long for this number of steps")
	}
	for child := range parser.ChildrenIter(node) {
		if err := checkSteps(child, seconds, steps); err != nil {
			return err
		}
	}
	return nil
}
