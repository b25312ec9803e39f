package query_test

import (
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
