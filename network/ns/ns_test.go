package ns_test

import (
	"os"
	"testing"

	"skein.dev/skein/network/ns"
	"skein.dev/skein/network/nstest"
)

func TestTheProcessStaysInItsNamespace(t *testing.T) {
	want, err := os.Readlink("/proc/self/ns/net")
	if err != nil {
		t.Fatal(err)
	}
	other := nstest.New(t)
	for range 1000 { // which thread a goroutine gets is chance
		if err := ns.Do(other.Path, func() error { return nil }); err != nil {
			t.Fatal(err)
		}
	}
	if got, _ := os.Readlink("/proc/self/ns/net"); got != want {
		t.Errorf("the process is in %s, want %s", got, want)
	}
}
