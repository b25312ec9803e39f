package leave

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/internal/host/datadir"
)

func TestALeaveWaitsUntilAnotherIsUndone(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		release, err := datadir.Lock(dir)
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(undoneSoon/2, release)
		if release, err = waitForLeaveLock(t.Context(), dir); err != nil {
			t.Fatalf("after another had ended: %v", err)
		}
		if _, err := waitForLeaveLock(t.Context(), dir); !errors.Is(err, datadir.ErrLocked) {
			t.Errorf("while another goes on: %v", err)
		}
		release()
	})
}
