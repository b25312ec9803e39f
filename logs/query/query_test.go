package query_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/logs/query"
	"skein.dev/skein/logs/record"
)

func compile(t rapid.TB, q query.Query) *query.Plan {
	t.Helper()
	q.Kind, q.Until, q.Limit = query.Lines, 1<<62, max(q.Limit, 1)
	plan, err := query.Compile(q)
	if err != nil {
		t.Fatal(err)
	}
	return plan
}

func TestWordsAreWholeAndOfAnyCase(t *testing.T) {
	const line = "GET /cart?user_id=4711 \x1b[31mERROR\x1b[0m: Connection refused by 10.0.0.17 \"größe\":\"大きい\""
	for words, want := range map[string]bool{
		"": true, "error": true, "refused get": true, "refused post": false, "refuse": false, "refuse*": true, "*fused": true, "*fuse": false,
		`"connection refused"`: true, `"refused connection"`: false, "10.0.0.17": true, "10.0.0.1": false, "user": true, "id=4711": true,
		"error:": true, "größe": true, "き": true, `"größe":"大きい"`: true, `"`: true, "*": true,
	} {
		if got := compile(t, query.Query{Words: words}).MatchText([]byte(line)); got != want {
			t.Errorf("%s: got %t, want %t", words, got, want)
		}
	}
}

func TestTheWordFilterHidesNoLineThatMatches(t *testing.T) {
	pieces := rapid.SampledFrom([]string{"a", "B", "7", " ", ".", "ö", "*", `"`, "\x1b[1m", "@[`{Zz"})
	rapid.Check(t, func(t *rapid.T) {
		text := strings.Join(rapid.SliceOfN(pieces, 1, 12).Draw(t, "text"), "")
		from := rapid.IntRange(0, len(text)).Draw(t, "from")
		plan := compile(t, query.Query{Words: rapid.SampledFrom([]string{"", "*"}).Draw(t, "open") + text[from:rapid.IntRange(from, len(text)).Draw(t, "to")]})
		folded := query.Fold(nil, []byte(text))
		if want := strings.ToLower(strings.ReplaceAll(text, "\x1b[1m", "")); string(folded) != want {
			t.Fatalf("folded to %q, want %q", folded, want)
		}
		for _, hash := range plan.WordHashes() {
			if plan.MatchText([]byte(text)) && !slices.Contains(query.AppendWordHashes(nil, folded), hash) {
				t.Fatal("a word of the query is not among those of the line")
			}
		}
	})
}

func TestMergedResultsAreTheNewestLinesWithoutAGap(t *testing.T) {
	stream, text := &record.Stream{Source: logsearch.Container}, make([]byte, record.MaxText)
	for _, limit := range []int{3, 1000} { // the second ends at the bound in bytes
		plan := compile(t, query.Query{Limit: limit, Grants: map[logsearch.Source]query.Grant{logsearch.Container: {All: true}}})
		large, small, merger := plan.NewResult(), plan.NewResult(), plan.NewMerger()
		for i := range int64(50) {
			large.Add(record.Line{Stream: stream, Time: 2*i + 1, Text: text})
			large.Add(record.Line{Stream: stream, Time: 2*i + 1, Text: text})
			small.Add(record.Line{Stream: stream, Time: 2 * i})
		}
		for _, result := range []query.Result{large, small, small} {
			lines, _ := result.Finish()
			if err := merger.Merge(t.Context(), "", lines, func(*record.Stream) bool { return true }); err != nil {
				t.Fatal(err)
			}
		}
		lines, more := merger.Finish()
		want := int64(100 - lines.Len())
		for l := range lines.Lines() {
			if l.Time != want {
				t.Fatalf("limit %d: got line %d, want %d", limit, l.Time, want)
			}
			want++
		}
		if !more || lines.Len() < 3 || lines.Len() > limit || lines.Size() > query.MaxResultBytes+2*record.MaxText {
			t.Errorf("limit %d: got %d lines of %d bytes, more %t", limit, lines.Len(), lines.Size(), more)
		}
	}
}

func TestRegularExpressionsCannotTakeAllMemoryOrTime(t *testing.T) {
	for _, c := range []struct {
		pattern string
		times   int
		allowed bool
	}{
		{"(" + strings.Repeat("a.", 500) + "){1000}", 1, false},
		{"[ab]{999}c", 1, true},
		{"[ab]{999}c", 2, false},
		{"(?i)[B-\U0001E942]", 1, false},
		{`(?si:[B-\x{1E942}])`, 1, false},
		{"(?i)[а-я]+-größe", 8, true},
	} {
		filters := slices.Repeat([]query.Condition{{Regexp: true, Value: c.pattern}}, c.times)
		if _, err := query.Compile(query.Query{Kind: query.Streams, Filters: filters}); (err == nil) != c.allowed {
			t.Errorf("%d times %.20q: got %v", c.times, c.pattern, err)
		}
	}
}

func TestNoChunkWithAMatchIsPassedOver(t *testing.T) {
	for _, row := range []struct {
		query query.Query
		data  string
		want  bool
	}{
		{query.Query{Words: "needl*"}, "hay\x06NEEDLE", true},
		{query.Query{Words: "needl*"}, "hay\x03hay", false},
		{query.Query{Words: "needl*"}, "\x0aNee\x1b[1mdle", true},
		{query.Query{Words: "[1m*"}, "\x1b[1m begins a text of 27", true},
		{query.Query{Filters: []query.Condition{{Value: "needle"}}}, "hay\x06NEEDLE", false},
		{query.Query{Filters: []query.Condition{{Value: "hay", Not: true}, {Value: "^ne", Regexp: true}}}, "hay\x06needle", true},
	} {
		row.query.Kind = query.Streams
		if plan, err := query.Compile(row.query); err != nil || plan.MayMatchWithin([]byte(row.data)) != row.want {
			t.Errorf("%+v in %q: want %t; %v", row.query, row.data, row.want, err)
		}
	}
}

func TestALineIsFoundAsItIsShownAndAsItIsWritten(t *testing.T) {
	for line, texts := range map[string][]string{
		`{"msg":"failed\nTimeout\tafter 5s"}`:                       {"Timeout", "after 5s", `failed\nTimeout`},
		`{"msg":"user \"bob\" at \/cart \u003cnil\u003e"}`:          {`user "bob"`, "at /cart", "<nil>", "nil", `\u003cnil`},
		`{"msg":"Gr\u00f6\u00DFe \u201cquoted\u201d \ud83d\ude00"}`: {"Größe", "quoted", "😀"},
		`{"path":"C:\\new\\table"}`:                                 {`C:\new\table`, `C:\\new`, "table"},
		`{"msg":"\u001b[31mERROR\u001b[0m: no disk"}`:               {"ERROR", "ERROR: no"},
		`msg="\x1b[1mgr\xc3\xb6sser\033[0m than"`:                   {"grösser than"},
		"\x1b[31mERROR\x1b[0m: no disk":                             {"ERROR: no"},
		"a \x1b[01;31m\x1b[Kmatch\x1b[m\x1b[K of grep":              {"match", "a match of"},
		"\x1b[38:5:9mred\x1b(B\x1b[m and \x1b[?25lplain":            {"red and plain"},
		"see \x1b]8;;http://h\x1b\\notes\x1b]8;;\a here":            {"see notes here"},
		`cut off \u00`: {`off \u00`},
	} {
		for _, text := range texts {
			for name, c := range map[string]struct {
				query query.Query
				want  bool
			}{
				"--search": {query.Query{Words: `"` + text + `"`}, true},
				"|=":       {query.Query{Filters: []query.Condition{{Value: text}}}, true},
				"!=":       {query.Query{Filters: []query.Condition{{Value: text, Not: true}}}, false},
				"|~":       {query.Query{Filters: []query.Condition{{Value: regexp.QuoteMeta(text), Regexp: true}}}, true},
				"!~":       {query.Query{Filters: []query.Condition{{Value: regexp.QuoteMeta(text), Regexp: true, Not: true}}}, false},
			} {
				plan := compile(t, c.query)
				if got := plan.MatchText([]byte(line)) && plan.MayMatchWithin([]byte("\\"+line)); got != c.want {
					t.Errorf("%s %q in %q: got %t", name, text, line, got)
				}
				if plan.MatchText([]byte(`other\n`)) == c.want {
					t.Errorf("%s %q: wrong for another line", name, text)
				}
			}
		}
	}
}

func TestNoShortcutHidesALineWithEscapes(t *testing.T) {
	pieces := rapid.SampledFrom([]string{"a", "N", "n", "7", " ", `\`, "u00f6", "ud83d", "u001b", "x1b", "033", "\x1b", "[", "]", "(", "m", "K", "\a", `"`})
	rapid.Check(t, func(t *rapid.T) {
		text := []byte(strings.Join(rapid.SliceOfN(pieces, 1, 12).Draw(t, "text"), ""))
		shown := query.Show(nil, text)
		if !query.HasEscapes(text) && string(shown) != string(text) || len(shown) > len(text) {
			t.Fatalf("shown as %q", shown)
		}
		from := rapid.IntRange(0, len(shown)).Draw(t, "from")
		part := string(shown[from:rapid.IntRange(from, len(shown)).Draw(t, "to")])
		known := query.AppendWordHashes(query.AppendWordHashes(nil, query.Fold(nil, text)), query.Fold(nil, shown))
		for _, q := range []query.Query{{Words: part}, {Words: "*" + part}, {Filters: []query.Condition{{Value: part}}}} {
			plan := compile(t, q)
			isUnknown := slices.ContainsFunc(plan.WordHashes(), func(hash uint64) bool { return !slices.Contains(known, hash) })
			if plan.MatchText(text) && (isUnknown || !plan.MayMatchWithin(slices.Concat([]byte(pieces.Draw(t, "before")), text))) {
				t.Fatalf("%+v matches, and is passed over", q)
			}
		}
	})
}
