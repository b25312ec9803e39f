package cli

import (
	"testing"

	"skein.dev/skein/daemon"
	"skein.dev/skein/link"
)

func TestTheClientHasTheDefaultsOfTheDaemon(t *testing.T) {
	if defaultPort != link.DefaultPort {
		t.Errorf("got port %d, want %d", defaultPort, link.DefaultPort)
	}
	if want := daemon.DefaultConfig().ClusterCIDRs[0].String(); defaultPodRange != want {
		t.Errorf("got pod range %s, want %s", defaultPodRange, want)
	}
	if flagGroupAnnotation != daemon.FlagGroup {
		t.Errorf("got annotation %q, want %q", flagGroupAnnotation, daemon.FlagGroup)
	}
}
