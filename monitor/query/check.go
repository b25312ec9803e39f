package query

import (
	"cmp"
	"errors"
	"fmt"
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
