package query

import (
	"errors"
	"regexp"
	"regexp/syntax"
	"strings"

	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/strutil"
)

const (
	// MaxInstructions bounds a regular expression that is matched without a break: that takes time by its size.
	MaxInstructions = 2000
	// MaxRegexesWeight bounds in bytes what the regular expressions of one owner compile to.
	MaxRegexesWeight = 8 << 20
	// maxRegexWeight bounds one of them.
	maxRegexWeight = 2 << 20
)

var errLargeRegex = errors.New("a regular expression is too large, or all of them together are")

// foldsWideRange matches what may ignore the case of a range beyond ASCII. Go's parser folds that rune by rune.
var foldsWideRange = regexp.MustCompile(`(?s)\(\?[a-zA-Z-]*i.*\[.*-([^[:ascii:]]|\\x\{)`)

// WeighRegex returns about how many bytes a regular expression takes at most when it is compiled, which
// it does not do; what only takes time counts as bytes, too. It refuses one that is wrong or too large.
func WeighRegex(text string, maxInstructions int) (int, error) {
	const ofAny, ofTable, ofClass, ofInstruction, ofRune, onePassBelow = 1 << 10, 64 << 10, 32 << 10, 64, 12, 1000
	weight := ofAny + ofTable*(strings.Count(text, `\p`)+strings.Count(text, `\P`))
	if len(text) > maxInstructions || weight > maxRegexWeight {
		return 0, errLargeRegex
	}
	if foldsWideRange.MatchString(text) {
		return 0, errors.New("a regular expression with (?i) cannot have a range beyond ASCII")
	}
	parsed, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return 0, err
	}
	runes := map[rune]bool{}
	instructions, classes := measureRegex(parsed, runes)
	// In Go's one-pass form of a small program each instruction may have a table of all runes.
	weight += classes*ofClass + instructions*ofInstruction + min(instructions, onePassBelow)*len(runes)*ofRune
	if instructions > maxInstructions || weight > maxRegexWeight {
		return 0, errLargeRegex
	}
	return weight, nil
}

// measureRegex returns about how many instructions re compiles to and how many classes it has, and notes its runes.
func measureRegex(re *syntax.Regexp, runes map[rune]bool) (instructions, classes int) {
	for _, r := range re.Rune {
		runes[r] = true
	}
	if re.Op == syntax.OpCharClass {
		return 1, 1
	}
	instructions = max(1, len(re.Rune))
	for _, sub := range re.Sub {
		i, c := measureRegex(sub, runes)
		instructions, classes = instructions+i, classes+c
	}
	return instructions * max(1, re.Min, re.Max), classes
}

// checkMatchers weighs the regular expressions in the selectors of texts before the parser compiles
// them, which nothing can stop. What is no PromQL it leaves to the parser.
func checkMatchers(texts ...string) error {
	total := 0
	for _, text := range texts {
		var item parser.Item
		isRegex := false
		for lexer := parser.Lex(text); item.Typ != parser.EOF && item.Typ != parser.ERROR; {
			if lexer.NextItem(&item); item.Typ == parser.STRING && isRegex {
				pattern, _ := strutil.Unquote(item.Val) // if that fails the parser compiles nothing
				weight, err := WeighRegex(pattern, maxLength)
				if err != nil {
					return err
				}
				if total += weight; total > MaxRegexesWeight {
					return errLargeRegex
				}
			}
			isRegex = item.Typ == parser.EQL_REGEX || item.Typ == parser.NEQ_REGEX || isRegex && item.Typ == parser.COMMENT
		}
	}
	return nil
}
