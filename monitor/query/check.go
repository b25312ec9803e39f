package query

import (
	"cmp"
	"errors"
	"fmt"
	"regexp/syntax"
	"strings"
	"time"

	"github.com/prometheus/prometheus/promql/parser"
)

// Check returns why expr is refused: it is no PromQL, or asks for what the engine's own limits do
// not catch. over is the time from its first step to its last.
func Check(expr string, over time.Duration) error {
	if len(expr) > maxLength {
		return fmt.Errorf("the query is longer than %d bytes", maxLength)
	}
	parsed, err := newParser().ParseExpr(expr)
	if err != nil {
		return err
	}
	if estimateGrowth(parsed) > maxGrowth {
		return errors.New("label_replace and label_join would make labels too long")
	}
	if countSteps(parsed, over.Seconds()) > maxSubquerySteps {
		return fmt.Errorf("a subquery has more than %d steps", maxSubquerySteps)
	}
	return checkReplacements(parsed)
}

// checkReplacements checks the regular expressions of label_replace, which runs over all series without a break.
func checkReplacements(node parser.Node) (err error) {
	if call, ok := node.(*parser.Call); ok && call.Func.Name == "label_replace" {
		parser.Inspect(call.Args[4], func(n parser.Node, _ []parser.Node) error {
			if text, ok := n.(*parser.StringLiteral); ok {
				err = CheckRegex(text.Val)
			}
			return nil
		})
	}
	for child := range parser.ChildrenIter(node) {
		err = cmp.Or(err, checkReplacements(child))
	}
	return err
}

// CheckRegex refuses a regular expression that is wrong, or whose program is large: matching takes
// time by its size.
func CheckRegex(text string) error {
	const maxInstructions = 2000
	tooLarge := errors.New("a regular expression is too large")
	if len(text) > maxInstructions {
		return tooLarge
	}
	parsed, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return err
	}
	if program, err := syntax.Compile(parsed.Simplify()); err != nil || len(program.Inst) > maxInstructions {
		return tooLarge
	}
	return nil
}

const maxGrowth = 32

// estimateGrowth returns by which factor a query may lengthen a label, or any number above maxGrowth.
// Calls within each other multiply: ten that repeat a value ten times would need gigabytes in one step.
func estimateGrowth(node parser.Node) int {
	growth := 1
	for child := range parser.ChildrenIter(node) {
		growth = max(growth, estimateGrowth(child))
	}
	call, ok := node.(*parser.Call)
	switch {
	case ok && call.Func.Name == "label_replace":
		replacement := call.Args[2].String()
		growth *= max(1, strings.Count(replacement, "$")+len(replacement)/128)
	case ok && call.Func.Name == "label_join":
		growth *= max(1, len(call.Args)-3) * (1 + len(call.Args[2].String())/128)
	}
	return min(growth, maxGrowth+1)
}

// maxSubquerySteps allows two days by the second. The engine cannot be stopped within one series.
const maxSubquerySteps = 200_000

// countSteps returns at how many times the subquery with the most is evaluated, if node is over so many seconds.
func countSteps(node parser.Node, seconds float64) float64 {
	steps := 0.0
	if sub, ok := node.(*parser.SubqueryExpr); ok {
		seconds += sub.Range.Seconds()
		steps = seconds / cmp.Or(sub.Step, defaultStep).Seconds()
	}
	for child := range parser.ChildrenIter(node) {
		steps = max(steps, countSteps(child, seconds))
	}
	return steps
}
