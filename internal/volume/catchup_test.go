package volume_test

import (
	"bytes"
	"os"
	"syscall"
	"testing"
	"time"

	"skein.dev/skein/internal/volume/writer"
)

func overwriteFile(t *testing.T, c *testCopy, offset int64, data []byte) {
	t.Helper()
	f, err := os.OpenFile(c.path(), os.O_WRONLY, 0)
	must(t, err)
	_, err = f.WriteAt(data, offset)
	must(t, err)
	must(t, f.Close())
}

func TestACatchUpByChangesMovesOnlyThose(t *testing.T) {
	needEngine(t)
	r := newRig(t, t.TempDir(), t.TempDir())
	r.cfg.Checkpoint = 20 * time.Millisecond
	c := r.attach(t).copies[1]
	must(t, await(t, beginWrite(r.device, 0, fill(7, 8<<20))))
	waitFor(t, "a checkpoint to empty the set of changes", func() bool {
		r.drop(t, c)
		r.beginCatchUp(t, c, writer.CatchUp{})
		total := r.waitForState(t, c, writer.Attached).Total
		time.Sleep(5 * r.cfg.Checkpoint) // so that checkpoints pass before the next try
		return total == 0
	})
	r.drop(t, c)
	mark := fill(9, blockSize)
	overwriteFile(t, c, 4<<20, mark)
	must(t, await(t, beginWrite(r.device, 1<<20, fill(8, 1<<20))))
	r.beginCatchUp(t, c, writer.CatchUp{})
	if got := r.waitForState(t, c, writer.Attached); got.Copied != 1<<20 {
		t.Errorf("got %d bytes copied, want 1 MiB", got.Copied)
	}
	if !bytes.HasPrefix(c.read(t)[4<<20:], mark) {
		t.Error("a block was copied that had not changed")
	}
	overwriteFile(t, c, 4<<20, fill(7, blockSize))
	r.closeAndCompare(t)
}

func TestACatchUpBringsBackWhatAPowerCutTookFromTheCache(t *testing.T) {
	needEngine(t)
	r := newRig(t, t.TempDir(), t.TempDir())
	r.cfg.Checkpoint, r.cfg.Silence = 2*time.Second, 3*time.Second
	c := r.attach(t).copies[1]
	must(t, await(t, beginWrite(r.device, 0, fill(7, blockSize))))
	signalEngine(t, c.cfg.Gate, syscall.SIGSTOP)
	r.waitForState(t, c, writer.Failed) // by the flush of a checkpoint, which so must not count
	r.drop(t, c)
	c.restart(t)
	overwriteFile(t, c, 0, make([]byte, blockSize))
	r.beginCatchUp(t, c, writer.CatchUp{})
	r.waitForState(t, c, writer.Attached)
	r.closeAndCompare(t)
}

func TestCatchUpsEndEqualUnderLoad(t *testing.T) {
	needEngine(t)
	r := newRig(t, t.TempDir(), t.TempDir(), t.TempDir())
	r.cfg.Checkpoint = 30 * time.Millisecond
	l := startLoad(t, r.attach(t).device, volumeSize)
	for round := range 9 { // each copy is in turn the only source of the two others
		a, b := r.copies[round%3], r.copies[(round+1)%3]
		r.drop(t, a)
		l.expectProgress(t)
		r.drop(t, b)
		l.expectProgress(t)
		r.beginCatchUp(t, a, writer.CatchUp{BytesPerSecond: 16 << 20})
		r.beginCatchUp(t, b, writer.CatchUp{Whole: round%4 == 0})
		r.waitForState(t, a, writer.Attached)
		r.waitForState(t, b, writer.Attached)
	}
	l.stop(t)
	r.closeAndCompare(t)
	l.expectIn(t, r.copies[0])
}

func TestACatchUpThatBreaksOffHoldsNoWriteAndCanBeRepeated(t *testing.T) {
	needEngine(t)
	r := newRig(t, t.TempDir(), t.TempDir()).attach(t)
	c := r.copies[1]
	r.drop(t, c)
	must(t, await(t, beginWrite(r.device, 0, fill(7, 16<<20))))
	l := startLoad(t, r.device, 1<<20)
	for _, whole := range []bool{false, true} {
		r.beginCatchUp(t, c, writer.CatchUp{Whole: whole, BytesPerSecond: 64 << 10}) // minutes, if the limit holds
		waitFor(t, "progress", func() bool { return r.observeCopy(t, c).Copied > 0 })
		l.expectProgress(t)
		c.restart(t)
		if got := r.waitForState(t, c, writer.Dropped); got.Tracked == whole || got.Copied > 8<<20 {
			t.Errorf("whole is %v: got %+v", whole, got)
		}
		l.expectProgress(t)
		r.beginCatchUp(t, c, writer.CatchUp{Whole: whole})
		r.waitForState(t, c, writer.Attached)
		if !bytes.Equal(c.read(t)[1<<20:16<<20], fill(7, 15<<20)) {
			t.Errorf("whole is %v: the copy lacks blocks", whole)
		}
		if !whole {
			r.drop(t, c)
		}
	}
	l.stop(t)
	r.closeAndCompare(t)
}

func TestANewCopyReplacesADroppedOneAndStaysThin(t *testing.T) {
	needEngine(t)
	r := newRig(t, t.TempDir(), t.TempDir())
	r.cfg.Places = 2
	must(t, await(t, beginWrite(r.attach(t).device, 0, fill(7, 1<<20))))
	r.drop(t, r.copies[1])
	small := startCopy(t, t.TempDir(), volumeSize/2, r.cfg.Credentials)
	r.beginCatchUp(t, small, writer.CatchUp{Whole: true})
	r.waitForState(t, small, writer.Dropped)

	c := startCopy(t, t.TempDir(), volumeSize, r.cfg.Credentials)
	r.copies[1] = c
	r.beginCatchUp(t, c, writer.CatchUp{Whole: true})
	r.waitForState(t, c, writer.Attached)
	r.closeAndCompare(t)
	var stat syscall.Stat_t
	must(t, syscall.Stat(c.path(), &stat))
	if got := stat.Blocks * 512; got > 2<<20 {
		t.Errorf("the new copy takes %d bytes, want 1 MiB", got)
	}
}
