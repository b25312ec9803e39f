package linear_test

import (
	"testing"

	"skein.dev/skein/tests/linear"
)

func TestOnlyWhatOneOrderExplainsPasses(t *testing.T) {
	put := func(v string) linear.Input { return linear.Input{Key: "k", Kind: linear.Put, To: v} }
	swap := func(from, to string) linear.Input {
		return linear.Input{Key: "k", Kind: linear.Swap, From: from, To: to}
	}
	get, held, unknown := linear.Input{Key: "k", Kind: linear.Get}, linear.Output{Held: true}, linear.Output{Unknown: true}
	read := func(v string) linear.Output { return linear.Output{Value: v} }
	type op struct {
		in  linear.Input
		out linear.Output
	}
	for _, c := range []struct {
		rule string
		ops  []op
		ok   bool
	}{
		{"a read shows the last write", []op{{put("1"), held}, {get, read("1")}}, true},
		{"a lost write", []op{{put("1"), held}, {get, read("")}}, false},
		{"a stale read", []op{{put("1"), held}, {put("2"), held}, {get, read("1")}}, false},
		{"a write of unknown outcome may come later", []op{{put("1"), held}, {swap("1", "2"), unknown}, {get, read("1")}, {get, read("2")}}, true},
		{"but not be undone", []op{{put("1"), held}, {swap("1", "2"), unknown}, {get, read("2")}, {get, read("1")}}, false},
		{"two cannot replace one value", []op{{swap("", "1"), held}, {swap("", "2"), held}}, false},
		{"who is refused had another value", []op{{put("1"), held}, {swap("1", "2"), linear.Output{Blind: true}}}, false},
	} {
		t.Run(c.rule, func(t *testing.T) {
			var h linear.History
			for _, o := range c.ops {
				h.Add(0, h.Tick(), o.in, o.out)
			}
			if err := h.Check(0); (err == nil) != c.ok {
				t.Errorf("got %v", err)
			}
		})
	}
}
