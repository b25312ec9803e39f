package ingressproc

import (
	"io"
	"strings"
	"testing"

	"golang.org/x/time/rate"
)

func TestADataPlaneCannotForgeOrFloodTheLog(t *testing.T) {
	var got strings.Builder
	log := &dataPlaneLog{to: &got, limit: rate.NewLimiter(0, 100)}
	for _, text := range []string{"one", " line\nlevel=ERROR\n", strings.Repeat("x", 200) + "\n"} {
		if n, err := io.WriteString(log, text); n != len(text) || err != nil {
			t.Errorf("wrote %d of %q: %v", n, text, err)
		}
	}
	if want := "skein-ingress: one line\nskein-ingress: level=ERROR\n"; got.String() != want {
		t.Errorf("got %q, want %q", got.String(), want)
	}
}
