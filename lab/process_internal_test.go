package lab

import (
	"errors"
	"strings"
	"testing"

	"skein.dev/skein/api/hint"
)

func TestReasonIsTheErrorAndNotItsHint(t *testing.T) {
	end := errors.New("exit status 1")
	for said, want := range map[string][2]string{
		"peer p3 starts\nskein: peer p3: it runs already\nhint: `skein stop` stops it\n": {"peer p3: it runs already (exit status 1)", "`skein stop` stops it"},
		"skein: no quorum\n": {"no quorum (exit status 1)", ""},
		"":                   {"exit status 1", ""},
	} {
		err := readReason(end, said)
		advice := strings.Join(hint.Of(err), "; ")
		if err.Error() != want[0] || advice != want[1] || !errors.Is(err, end) {
			t.Errorf("%s: got %q with hint %q, want %q", strings.TrimSpace(said), err, advice, want)
		}
	}
}

func TestStepsAreShownAndTheErrorIsLeftToTheCaller(t *testing.T) {
	var out strings.Builder
	said := "evicting the pods of p3\nskein: no quorum\nhint: start p1\n"
	if n, err := (stepWriter{&out}).Write([]byte(said)); n != len(said) || err != nil {
		t.Errorf("wrote %d, %v", n, err)
	}
	if out.String() != "evicting the pods of p3\n" {
		t.Errorf("got %q", out.String())
	}
}
