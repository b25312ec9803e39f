//go:build linux && !clientonly

package cli

import (
	"slices"
	"testing"
)

func TestTheEnvironmentFileIsReadAsPeopleWriteIt(t *testing.T) {
	got := parseEnvironment("# A=no\nexport  B = http://u:p#w@proxy # ours\n  C=\"a # b\" # c\nD='d' \nE= # none\nF=f")
	if want := [][2]string{{"B", "http://u:p#w@proxy"}, {"C", "a # b"}, {"D", "d"}, {"E", ""}, {"F", "f"}}; !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}
