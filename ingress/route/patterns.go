package route

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
)

// Bounds of regular expressions, which tenants write and all peers compile: a kilobyte of text can
// make a program of a hundred megabytes.
const (
	maxExpression   = 4096    // bytes of one
	maxInstructions = 1 << 14 // of all in one object
)

var errTooLarge = errors.New("is too large, or its object has too many regular expressions")

// Patterns compiles the regular expressions of one object. Its zero value is ready for use.
type Patterns struct {
	used     int
	compiled map[string]*regexp.Regexp
}

// Compile is like regexp.Compile. The text of its errors goes on after the expression's.
func (p *Patterns) Compile(expression string) (*regexp.Regexp, error) {
	if re := p.compiled[expression]; re != nil {
		return re, nil
	}
	if len(expression) > maxExpression || p.used > maxInstructions {
		return nil, errTooLarge
	}
	tree, err := syntax.Parse(expression, syntax.Perl)
	if err != nil {
		p.used += len(expression)
		return nil, fmt.Errorf("is not a valid Go regular expression: %w", err)
	}
	if p.used += estimateSize(tree); p.used > maxInstructions {
		return nil, errTooLarge
	}
	re, err := regexp.Compile(expression)
	if p.compiled == nil {
		p.compiled = map[string]*regexp.Regexp{}
	}
	p.compiled[expression] = re
	return re, err // what has been parsed compiles
}

// estimateSize returns about how many instructions an expression has once its repetitions are written out.
func estimateSize(re *syntax.Regexp) int {
	size := 1 + len(re.Rune)
	if re.Op == syntax.OpCharClass {
		size = 1 + len(re.Rune)/8 // its ranges are data
	}
	for _, sub := range re.Sub {
		size += estimateSize(sub)
	}
	if re.Op == syntax.OpRepeat {
		size *= max(re.Min, re.Max, 1)
	}
	return min(size, maxInstructions+1)
}
