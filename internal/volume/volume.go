// Package volume is the data path of replicated volumes, whose engine is qemu-storage-daemon
// (docs/decisions/0051-volume-data-path.md). Package copies serves a copy, and package writer
// joins copies to a block device. Each runs an engine behind a gate, a process of ours:
//
//	loop device → FUSE → engine (quorum) → writer's gate → local copy's engine → file
//	                                                     → TLS → copy's gate → engine → file
//
// Its invariant: no write is acknowledged that an attached copy lacks.
package volume

import (
	"context"

	"skein.dev/skein/internal/volume/copies"
	"skein.dev/skein/internal/volume/gate"
	"skein.dev/skein/internal/volume/writer"
)

// RunGate is the main function of the program that gate.Config names. The process must exit when it
// returns. Each volume runs up to two on a machine, so the program should import little else.
func RunGate(ctx context.Context) error {
	return gate.Run(ctx, map[gate.Role]func(context.Context, *gate.Process) error{
		copies.Role: copies.Run, writer.Role: writer.Run, writer.LoopRole: writer.RunLoop,
	})
}
