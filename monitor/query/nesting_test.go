package query_test

import (
	"fmt"
	"strings"
	"testing"

	"skein.dev/skein/monitor/query"
)

func TestAQueryThatIsNestedTooDeeplyIsRefused(t *testing.T) {
	chain := strings.Repeat("1+", 400) + "1"
	for name, c := range map[string]struct {
		expr    string
		refused bool
	}{
		"a long sum":             {chain, false},
		"sums beside each other": {"(" + chain + ")*(" + chain + ")", false},
		"many matchers":          {"x{" + strings.Repeat(`a!="b",`, 600) + "}", false},
		"operators in a text":    {`x{a="` + strings.Repeat("(+", 600) + `"}`, false},
		"a longer sum":           {chain + "+" + chain, true},
		"a sum within a sum":     {"(" + chain + ")+" + chain, true},
		"words as operators":     {strings.Repeat("x or ", 600) + "x", true},
		"signs":                  {strings.Repeat("-", 600) + "x", true},
		"calls":                  {strings.Repeat("abs(", 600) + "x" + strings.Repeat(")", 600), true},
		"subqueries":             {"x" + strings.Repeat("[1m:]", 600), true},
		"an open parenthesis":    {"(" + chain + "+" + chain, true},
	} {
		if err := query.Check(c.expr); (err != nil) != c.refused || c.refused && !strings.Contains(fmt.Sprint(err), "500 levels") {
			t.Errorf("%s: got %.200v", name, err)
		}
	}
}
