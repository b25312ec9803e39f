package query

import (
	"fmt"

	"github.com/prometheus/prometheus/promql/parser"
)

// maxNesting bounds the depth of a query. The parser's time grows with its square, and nothing can stop it.
const maxNesting = 500

// checkNesting refuses a query that may be too deep, before it is parsed. Each operator of a chain
// is a level, as each pair of parentheses is.
func checkNesting(expr string) error {
	type group struct{ operators, deepestInner int }
	open := []group{{}}
	closeGroup := func() {
		inner := open[len(open)-1]
		open = open[:len(open)-1]
		outer := &open[len(open)-1]
		outer.deepestInner = max(outer.deepestInner, 1+inner.operators+inner.deepestInner)
	}
	var item parser.Item
	inMatchers := false
	for lexer := parser.Lex(expr); item.Typ != parser.EOF && item.Typ != parser.ERROR; {
		lexer.NextItem(&item)
		switch {
		case item.Typ == parser.LEFT_BRACE || item.Typ == parser.RIGHT_BRACE:
			inMatchers = item.Typ == parser.LEFT_BRACE
		case item.Typ == parser.LEFT_PAREN:
			open = append(open, group{})
		case item.Typ == parser.RIGHT_PAREN && len(open) > 1:
			closeGroup()
		case item.Typ == parser.COLON || item.Typ.IsOperator() && !inMatchers: // the colon of a subquery
			open[len(open)-1].operators++
		}
	}
	for len(open) > 1 {
		closeGroup()
	}
	if open[0].operators+open[0].deepestInner > maxNesting {
		return fmt.Errorf("the query has more than %d levels of operators and parentheses: use an aggregation, or split it into recording rules", maxNesting)
	}
	return nil
}
