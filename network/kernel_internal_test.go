package network

import (
	"os"
	"path/filepath"
	"testing"
)

func TestALimitIsRaisedAndNeverLowered(t *testing.T) {
	path := filepath.Join(t.TempDir(), "max")
	if err := raiseNumber(path, leastConnections); err != nil {
		t.Errorf("without connection tracking: %v", err)
	}
	for have, want := range map[string]string{"7680\n": "131072", "262144\n": "262144\n", "0\n": "0\n"} {
		if err := os.WriteFile(path, []byte(have), 0o600); err != nil {
			t.Fatal(err)
		}
		err := raiseNumber(path, leastConnections)
		if got, _ := os.ReadFile(path); err != nil || string(got) != want {
			t.Errorf("from %q: got %q, %v; want %q", have, got, err, want)
		}
	}
}
