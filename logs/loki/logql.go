package loki

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"

	"skein.dev/skein/logs/query"
)

const maxQueryBytes = 16 << 10

// expression is the part of LogQL that is understood:
//
//	logs    {label="v", label=~"re", label!="v", label!~"re"} |= "text" != "text" |~ "re" !~ "re"
//	metric  sum [by (labels)] (count_over_time(logs [range])), or rate for count_over_time
//	number  vector(1) + vector(1), by which Grafana checks its data source
type expression struct {
	matchers, filters []query.Condition

	over   time.Duration // the range of a metric; 0 in all others
	by     []string
	isRate bool

	isNumber bool
	number   float64
}

// parser reads an expression from the front of rest. After its first error it reads nothing.
type parser struct {
	rest string
	err  error
}

func parseExpression(text string) (expression, error) {
	if len(text) > maxQueryBytes {
		return expression{}, fmt.Errorf("the query is longer than %d bytes", maxQueryBytes)
	}
	p := &parser{rest: text}
	var e expression
	switch {
	case p.acceptToken("sum"):
		p.parseMetric(&e)
	case p.acceptToken("vector"):
		p.parseNumbers(&e)
	default:
		p.parseLogs(&e)
	}
	if p.skipSpace(); p.rest != "" {
		p.recordSyntaxError("the end")
	}
	return e, p.err
}

func (p *parser) recordSyntaxError(wanted string) {
	if p.err == nil {
		p.err = fmt.Errorf("parse error at %.30q: want %s. Skein's LogQL supports only stream selectors, the line filters |= != |~ !~, "+
			"and sum [by (labels)] of count_over_time or rate", p.rest, wanted)
	}
	p.rest = ""
}

// skipSpace skips comments, too.
func (p *parser) skipSpace() {
	for p.rest = strings.TrimSpace(p.rest); strings.HasPrefix(p.rest, "#"); p.rest = strings.TrimSpace(p.rest) {
		_, p.rest, _ = strings.Cut(p.rest, "\n")
	}
}

func (p *parser) acceptToken(token string) (ok bool) {
	p.skipSpace()
	p.rest, ok = strings.CutPrefix(p.rest, token)
	return ok
}

func (p *parser) expectToken(token string) {
	if !p.acceptToken(token) {
		p.recordSyntaxError(token)
	}
}

// readWord reads a name, a number or a duration.
func (p *parser) readWord(wanted string) string {
	p.skipSpace()
	rest := strings.TrimLeft(p.rest, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.")
	word := p.rest[:len(p.rest)-len(rest)]
	if p.rest = rest; word == "" {
		p.recordSyntaxError(wanted)
	}
	return word
}

func (p *parser) readString() string {
	p.skipSpace()
	quoted, err := strconv.QuotedPrefix(p.rest)
	if err != nil {
		p.recordSyntaxError("a string in quotes")
		return ""
	}
	p.rest = p.rest[len(quoted):]
	text, _ := strconv.Unquote(quoted) // it was checked
	return text
}

// readCondition reads an operator and its string. The operators that say yes are equals and matches.
func (p *parser) readCondition(equals, matches string) (c query.Condition, ok bool) {
	for _, operator := range []string{matches, equals, "!=", "!~"} {
		if p.acceptToken(operator) {
			return query.Condition{Value: p.readString(), Regexp: strings.HasSuffix(operator, "~"), Not: operator[0] == '!'}, true
		}
	}
	return c, false
}

func (p *parser) parseLogs(e *expression) {
	p.expectToken("{")
	for p.err == nil && !p.acceptToken("}") {
		if len(e.matchers) > 0 {
			p.expectToken(",")
		}
		label := p.readWord("a label")
		c, ok := p.readCondition("=", "=~")
		if !ok {
			p.recordSyntaxError("one of = != =~ !~")
		}
		c.Label = label
		e.matchers = append(e.matchers, c)
	}
	p.parseFilters(e)
}

func (p *parser) parseFilters(e *expression) {
	for {
		if c, ok := p.readCondition("|=", "|~"); ok {
			if c.Value != "" || c.Not { // Grafana's builder begins with |= ``
				e.filters = append(e.filters, c)
			}
			continue
		}
		if !p.acceptToken("|") {
			return
		}
		stage := p.rest
		if !p.acceptToken("drop") || !p.acceptToken("__error__") { // Grafana adds it to its histogram; no line has that label
			p.rest = stage
			p.refuseStage(p.readWord("a line filter"))
		}
	}
}

// refuseStage records that a stage of a pipeline is LogQL which is not carried out.
func (p *parser) refuseStage(name string) {
	if p.err == nil {
		p.err = fmt.Errorf("the stage %.30q is not supported: Skein has no parsers, label filters or formats. "+
			"Match the field with a line filter, such as |= `\"level\":\"error\"` or |= `level=error`", "| "+name)
	}
	p.rest = ""
}

func (p *parser) parseMetric(e *expression) {
	hasGrouping := p.parseGrouping(e)
	p.expectToken("(")
	if e.isRate = p.acceptToken("rate"); !e.isRate {
		p.expectToken("count_over_time")
	}
	p.expectToken("(")
	p.parseLogs(e)
	p.expectToken("[")
	over, err := model.ParseDuration(p.readWord("a duration"))
	if e.over = time.Duration(over); err != nil || over <= 0 {
		p.recordSyntaxError("a duration such as 5m before this")
	}
	p.expectToken("]")
	p.parseFilters(e)
	p.expectToken(")")
	p.expectToken(")")
	if !hasGrouping {
		p.parseGrouping(e)
	}
}

func (p *parser) parseGrouping(e *expression) bool {
	if !p.acceptToken("by") {
		return false
	}
	p.expectToken("(")
	for p.err == nil && !p.acceptToken(")") {
		if len(e.by) > 0 {
			p.expectToken(",")
		}
		e.by = append(e.by, p.readWord("a label"))
	}
	return true
}

func (p *parser) parseNumbers(e *expression) {
	e.isNumber = true
	for p.err == nil {
		p.expectToken("(")
		n, err := strconv.ParseFloat(p.readWord("a number"), 64)
		if e.number += n; err != nil {
			p.recordSyntaxError("a number before this")
		}
		if p.expectToken(")"); !p.acceptToken("+") {
			return
		}
		p.expectToken("vector")
	}
}
