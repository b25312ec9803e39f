package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"skein.dev/skein/engine/programs"
	"skein.dev/skein/guard"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/datadir"
)

// guardCheck is how often the daemon looks whether its guard is there.
const guardCheck = 30 * time.Second

// keepGuard starts the guard again if it was killed. The new one adopts this daemon and
// containerd. Without a guard nobody would start them after a crash.
func (b *base) keepGuard(ctx context.Context) error {
	file := filepath.Join(b.StateDir, datadir.GuardFile)
	if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
		<-ctx.Done() // this daemon was started without one
		return nil
	} else if err != nil {
		return fmt.Errorf("look for the guard's configuration: %w", err)
	}
	e, err := config.NewEngine(b.Config, "", nil)
	if err != nil {
		return err
	}
	return guard.Keep(ctx, b.StateDir, guardCheck, func() error {
		cmd, err := guard.Start(filepath.Join(e.ProgramsDir(), programs.Guard), file, filepath.Join(b.DataDir, datadir.GuardLog))
		if err != nil {
			return err
		}
		b.log.WarnContext(ctx, "the guard had exited, restarted it", "pid", cmd.Process.Pid)
		go func() { _ = cmd.Wait() }() // it outlives this daemon, or is reaped
		return nil
	})
}
