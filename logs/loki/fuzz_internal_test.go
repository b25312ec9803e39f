package loki

import (
	"reflect"
	"testing"
)

// FuzzLogQL reads any query: one that is accepted has one meaning, also with space around it, and ends where it ends.
func FuzzLogQL(f *testing.F) {
	for _, s := range []string{
		`{pod="a", node=~"p.*"} |= "x" != "y" |~ "\\d" !~ ` + "`z`", `sum by (pod, node) (count_over_time({a!="b"} [5m]))`,
		`sum(rate({a!~"b"}[1d])) by (a)`, `vector(1) + vector(1)`, `{a="b"} # c`, `{`, ``,
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		e, err := parseExpression(text)
		if err != nil || len(text)+2 > maxQueryBytes {
			return
		}
		if e.over < 0 || e.isRate && e.over == 0 || e.isNumber && e.over != 0 {
			t.Fatalf("%q is read as %+v", text, e)
		}
		if again, err := parseExpression(" " + text + "\n"); err != nil || !e.isNumber && !reflect.DeepEqual(again, e) {
			t.Fatalf("%q is read as %+v, and with space as %+v, %v", text, e, again, err)
		}
		if _, err := parseExpression(text + "\n}"); err == nil {
			t.Fatalf("%q is accepted with a brace behind it", text)
		}
	})
}
