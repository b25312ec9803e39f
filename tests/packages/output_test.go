package packages_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// example is a block of commands on a page, with the output that the page shows for it.
type example struct {
	commands string
	output   string // empty if the page shows none
}

// parseExamples returns the blocks marked sh. A block marked text that follows one, with only
// empty lines between them, is its output.
func parseExamples(page string) (all []example) {
	for _, m := range regexp.MustCompile("(?ms)^```sh\n(.*?)^```$(?:\n+```text\n(.*?)^```$)?").FindAllStringSubmatch(page, -1) {
		all = append(all, example{commands: m[1], output: m[2]})
	}
	return all
}

var ipv4 = regexp.MustCompile(`\b\d+\.\d+\.\d+\.\d+\b`)

// varying are the other values that differ from run to run, in the order in which they are masked.
var varying = []struct {
	pattern *regexp.Regexp
	mask    string
}{
	{regexp.MustCompile(`\bv\d+\.\d+\.\d+[\w.+-]*`), "<version>"},
	{regexp.MustCompile(`\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b`), "<id>"},
	{regexp.MustCompile(`-[bcdfghjklmnpqrstvwxz24-9]{5,10}\b`), "-<id>"}, // the alphabet of generated names
	{regexp.MustCompile(`\b[0-9a-f]{8,}\b`), "<id>"},
	{regexp.MustCompile(`\b(\d+(\.\d+)? ?(ms|s|m|h|d))+\b`), "<age>"},
	{regexp.MustCompile(`:3[0-2]\d{3}/`), ":<node port>/"},
}

// normalize masks the values that vary, and drops empty lines and the spaces that align columns.
// An address that the commands name does not vary.
func (e example) normalize(text string) string {
	named := ipv4.FindAllString(e.commands, -1)
	for _, v := range varying {
		text = v.pattern.ReplaceAllString(text, v.mask)
	}
	text = ipv4.ReplaceAllStringFunc(text, func(address string) string {
		if slices.Contains(named, address) {
			return address
		}
		return "<address>"
	})
	var lines strings.Builder
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) > 0 {
			lines.WriteString(strings.Join(words, " ") + "\n")
		}
	}
	return lines.String()
}

// matches reports whether got is the output that the page shows. On the page, a line of "..." stands
// for any number of lines, and "..." within a line for any text in that line.
func (e example) matches(got string) bool {
	if e.output == "" {
		return true
	}
	var pattern strings.Builder
	for line := range strings.Lines(e.normalize(e.output)) {
		if line == "...\n" {
			pattern.WriteString(`(.*\n)*`)
		} else {
			pattern.WriteString(strings.ReplaceAll(regexp.QuoteMeta(line), `\.\.\.`, `.*`))
		}
	}
	return regexp.MustCompile(`\A` + pattern.String() + `\z`).MatchString(e.normalize(got))
}

func TestOutputIsComparedExceptForWhatVaries(t *testing.T) {
	for _, c := range []struct {
		name, shown, got string
		want             bool
	}{
		{"no output is shown", "", "anything", true},
		{"columns and empty lines", "NAME  AGE\n\nweb   4s\n", "NAME AGE\nweb 2m30s", true},
		{"a duration", "Ready after 7.5 s", "Ready after 12 s", true},
		{"a pod's name", "hello-6466f7c755-pcz6p", "hello-5d9c8b7f6-x7jct", true},
		{"ids", "cluster 23791160 pvc-139e0c2a-1111-4222-8333-0123456789ab", "cluster 0a1b2c3d pvc-00000000-aaaa-4bbb-8ccc-ba9876543210", true},
		{"a version", "Skein v1.37.0+skein.0a1b2c3", "Skein v1.37.1", true},
		{"an address and a node port", "10.96.0.9 80:30312/TCP", "10.96.128.185 80:32001/TCP", true},
		{"lines left out", "a\n...\nd\n...\n", "a\nb\nc\nd", true},
		{"words left out", "a ... d", "a b c d", true},

		{"another word", "service/web created", "service/web configured", false},
		{"another application's pod", "hello-6466f7c755-pcz6p", "other-6466f7c755-pcz6p", false},
		{"another count", "3 of 3 voters", "2 of 3 voters", false},
		{"another port", "80:30312/TCP", "81:30312/TCP", false},
		{"no address", "web 198.18.0.11", "web <pending>", false},
		{"not the address in the commands", "Address: 10.0.0.7", "Address: 10.0.0.8", false},
		{"a line more", "a", "a\nwarning", false},
		{"a line before", "a", "warning\na", false},
		{"a line less", "a\nb", "a", false},
		{"nothing", "a", "", false},
		{"another order", "a\n...\nb", "b\na", false},
		{"words left out across lines", "a ... d", "a b\nc d", false},
		{"a dot is no wildcard", "a.c", "abc", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := (example{commands: "echo 10.0.0.7", output: c.shown}).matches(c.got); got != c.want {
				t.Errorf("%q against %q: got %v, want %v", c.got, c.shown, got, c.want)
			}
		})
	}
}

func TestOnlyATextBlockRightAfterCommandsIsTheirOutput(t *testing.T) {
	const page = "```sh\na\n```\n\n```text\nA\n```\n\n```sh\nb\n```\n\n    B\n\n```sh\nc\n```\n\nWords.\n\n```text\nC\n```\n"
	if got, want := parseExamples(page), []example{{"a\n", "A\n"}, {"b\n", ""}, {"c\n", ""}}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
