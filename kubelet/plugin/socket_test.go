package plugin_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/grpc"

	"skein.dev/skein/kubelet/plugin"
)

func TestASocketIsItsOwnersAlone(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := plugin.Serve(ctx, socket, func(grpc.ServiceRegistrar) {
		defer cancel()
		if info, err := os.Stat(socket); err != nil {
			t.Error(err)
		} else if got := info.Mode().Perm(); got != 0o600 {
			t.Errorf("got mode %v, want 0600", got)
		}
	})
	if err != nil {
		t.Error(err)
	}
}
