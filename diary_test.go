package skein_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The manual describes the product as it is. When something was run, and at which commit, belongs in commit messages.
func TestTheManualHasNoCommitIDsOrDates(t *testing.T) {
	pages := []string{"README.md"}
	err := filepath.WalkDir("docs", func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".md") {
			pages = append(pages, path)
		}
		return err
	})
	if err != nil || len(pages) < 20 {
		t.Fatalf("found %d pages: %v", len(pages), err)
	}
	for _, page := range pages {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, found := range findCommitIDsAndDates(string(text)) {
			t.Errorf("%s has the commit id or date %q: state the fact without it, or put sample output into a code block", page, found)
		}
	}
}

func TestCommitIDsAndDatesAreToldFromOtherText(t *testing.T) {
	for _, c := range []struct {
		name, text string
		want       []string
	}{
		{"a short id", "It passed at 12ab34c.", []string{"12ab34c"}},
		{"an id in a command", "Run `make test FROM=0123456789ab`.", []string{"0123456789ab"}},
		{"a date in a table", "| passed | 2020-01-31 |", []string{"2020-01-31"}},
		{"dates in words", "In May 2020, on 3 June and on July 4.", []string{"May 2020", "3 June", "July 4"}},
		{"the rest of a list item", "- It passed\n    at 12ab34c.", []string{"12ab34c"}},
		{"text after code blocks", "```\nx\n```\n\n    y\n\nIt passed at 12ab34c.", []string{"12ab34c"}},
		{"numbers and words", "Seed 1798309792 defaced 1e99999.", nil},
		{"the name of a pod", "It prints `web-12ab34cd5-x7k2p`.", nil},
		{"a time as a value", "Write `2030-01-31T08:00:00Z`.", nil},
		{"indented output", "It prints:\n\n    mesh 12ab34cd\n\n    since 2020-01-31", nil},
		{"fenced output", "```\nmesh 12ab34cd\n```", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := findCommitIDsAndDates(c.text); !slices.Equal(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// findCommitIDsAndDates searches a Markdown page outside of its code blocks, where sample output has ids and dates of its own.
func findCommitIDsAndDates(page string) []string {
	const month = `(January|February|March|April|May|June|July|August|September|October|November|December)`
	suspect := regexp.MustCompile(`-?\b([0-9a-f]{7,40}|\d{4}-\d\d-\d\d|\d\d? ` + month + `|` + month + ` \d+)\b`)
	harmless := regexp.MustCompile(`^(\d+|\de\d+|[a-f]+|-.*)$`) // a number, a word, or part of a name
	return slices.DeleteFunc(suspect.FindAllString(removeCodeBlocks(page), -1), harmless.MatchString)
}

// removeCodeBlocks removes fenced blocks, and indented ones, which begin after an empty line.
func removeCodeBlocks(page string) string {
	fenced := regexp.MustCompile("(?ms)^ *```.*?^ *```")
	indented := regexp.MustCompile(`\n(\n+    .*)+`)
	return indented.ReplaceAllString(fenced.ReplaceAllString(page, ""), "\n")
}
