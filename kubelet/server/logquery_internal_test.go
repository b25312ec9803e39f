package server

import (
	"net/url"
	"strings"
	"testing"
)

func TestAQueryGivesJournalctlNoOptionOfItsOwn(t *testing.T) {
	for query, want := range map[string]string{
		"query=ssh&query=--all&tailLines=5&boot=-1":                             "--unit=ssh --unit=--all --lines=5 --boot=-1",
		"query=ssh&sinceTime=1970-01-01T01:01:00%2B01:00&pattern=-x":            "--unit=ssh --since=@60 --grep=-x",
		"query=ssh&query=+&sinceTime=&untilTime=&tailLines=&boot=":              "--output=short-precise --unit=ssh",
		"query=a&sinceTime=1970-01-02T00:00:00Z&untilTime=1970-01-01T00:00:00Z": "",
		"query=*": "", "query=": "", "query=/syslog&tailLines=1": "", "query=a&boot=1": "", "query=a&tailLines=all": "", "query=a&pattern=(": "",
	} {
		q, _ := url.ParseQuery(query)
		args, err := makeJournalArgs(q)
		if (err != nil) != (want == "") || !strings.HasSuffix(strings.Join(args, " "), want) {
			t.Errorf("%s: got %q, %v; want %q", query, args, err, want)
		}
	}
}
