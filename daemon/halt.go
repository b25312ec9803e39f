package daemon

import (
	"context"

	"skein.dev/skein/guard"
	"skein.dev/skein/kubelet"
)

// haltPart stops the pods when the service manager reports that the machine is shutting down.
func haltPart(stateDir string, k *kubelet.Kubelet) Part {
	return Part{Name: "shutdown", Restart: true, Run: func(ctx context.Context) error { return guard.ServeHalt(ctx, stateDir, k.HaltPods) }}
}
