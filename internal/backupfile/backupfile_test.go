package backupfile_test

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"skein.dev/skein/internal/backupfile"
)

// FuzzHead reads any head: one that is accepted has a known format, and all behind it is the state.
func FuzzHead(f *testing.F) {
	f.Add([]byte(`{"format":1,"created":"2026-01-02T03:04:05Z","version":"v","peers":["a"],"vip":"198.51.100.1","keys":{}}` + "\nstate"))
	f.Add([]byte(`{"format":2}` + "\n"))
	f.Fuzz(func(t *testing.T, file []byte) {
		head, state, err := backupfile.Read(bytes.NewReader(file))
		if err != nil {
			return
		}
		got, _ := io.ReadAll(state)
		if _, want, _ := bytes.Cut(file, []byte("\n")); head.Format > backupfile.Format || !bytes.Equal(got, want) {
			t.Fatalf("format %d, state %q", head.Format, got)
		}
	})
}

func TestAHeadWithoutAnEndIsRefused(t *testing.T) {
	if _, _, err := backupfile.Read(strings.NewReader(strings.Repeat("x", 5<<20))); err == nil || !strings.Contains(err.Error(), "longer than") {
		t.Errorf("got %v", err)
	}
}
