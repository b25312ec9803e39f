// Package blkid checks the program that decides whether a disk is empty and may be formatted.
// BusyBox has one of the same name that ignores its options, knows few formats and always exits
// with 0, so a disk whose contents it does not know looks empty.
//
// Its invariant: only a blkid that names itself as that of util-linux passes.
package blkid

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"time"
)

// ErrUnreliable is returned if the blkid in PATH is not that of util-linux.
var ErrUnreliable = errors.New("it is not util-linux's blkid and may mistake a disk with data for an empty one")

const remedy = "install util-linux (on Alpine: `apk add blkid`)"

// Check returns an error unless blkid can be trusted to recognize a disk that has data.
func Check(ctx context.Context) error {
	path, err := exec.LookPath("blkid")
	if err != nil {
		return fmt.Errorf("%w; %s", err, remedy)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, "-V")
	cmd.Env = append(cmd.Environ(), "LC_ALL=C") // it translates the line with its version
	version, err := cmd.Output()
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && (!exited || ctx.Err() != nil) {
		return fmt.Errorf("run %s: %w", path, err)
	}
	if !bytes.HasPrefix(version, []byte("blkid from util-linux")) {
		return fmt.Errorf("cannot use %s: %w; %s", path, ErrUnreliable, remedy)
	}
	return nil
}
