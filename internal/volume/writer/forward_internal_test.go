package writer

import (
	"bytes"
	"errors"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/internal/volume/copies"
	"skein.dev/skein/internal/volume/nbd"
)

const silence = 5 * time.Second

// bench is a gate whose engine and copies the test plays.
type bench struct {
	members
	t       *testing.T
	engine  net.Conn // its connection for place 0
	replies chan nbd.Reply
	ended   chan error
	disks   []net.Conn
}

func newCopy(stamp copies.Stamp, attempt uint64) Copy {
	return Copy{copies.Target{Stamp: stamp}, attempt}
}

// newBench has the copies "a" and "b" attached, and a free place.
func newBench(t *testing.T) *bench {
	t.Helper()
	b := &bench{t: t, replies: make(chan nbd.Reply, 1), ended: make(chan error, 1)}
	b.places = make([]*member, 3)
	for place, stamp := range []copies.Stamp{"a", "b"} {
		b.places[place] = newMember(place, CopyStatus{Copy: newCopy(stamp, 1), State: Attached, Tracked: true})
		b.disks = append(b.disks, b.connectDisk(b.places[place]))
	}
	var conn net.Conn
	b.engine, conn = net.Pipe()
	t.Cleanup(func() { _ = conn.Close() })
	go func() { b.ended <- b.serveEngine(conn, 0, false) }()
	return b
}

func (b *bench) connectDisk(m *member) net.Conn {
	disk, conn := net.Pipe()
	b.t.Cleanup(func() { _ = disk.Close() })
	b.connectMember(m, conn, silence)
	return disk
}

// ask sends the engine's request, and then waits for the header of its reply.
func (b *bench) ask(command nbd.Command, length uint32) {
	message := nbd.Request{Command: command, Cookie: 42, Length: length}.Append(nil)
	if command == nbd.Write {
		message = append(message, make([]byte, length)...)
	}
	go func() {
		_, _ = b.engine.Write(message)
		if reply, err := nbd.ReadReply(b.engine); err == nil {
			b.replies <- reply
		}
	}()
}

// answer has a disk take a request and reply.
func answer(disk net.Conn, errno syscall.Errno, data []byte) {
	req, _ := nbd.ReadRequest(disk)
	if req.Command == nbd.Write {
		_, _ = io.CopyN(io.Discard, disk, int64(req.Length))
	}
	_, _ = disk.Write(append(nbd.Reply{Errno: errno, Cookie: req.Cookie}.Append(nil), data...))
}

func (b *bench) expectReply(want bool) {
	b.t.Helper()
	synctest.Wait()
	if got := len(b.replies) > 0; got != want {
		b.t.Fatalf("the engine has a reply: got %v, want %v", got, want)
	}
	if want {
		if got := <-b.replies; got != (nbd.Reply{Cookie: 42}) {
			b.t.Fatalf("got %+v, want success", got)
		}
	}
}

func (b *bench) expectState(place int, want State) {
	b.t.Helper()
	synctest.Wait()
	if got := b.readStatus().Copies[place]; got.State != want {
		b.t.Fatalf("got %+v, want %s", got, want)
	}
}

func (b *bench) mustDrop(c Copy) {
	b.t.Helper()
	if err := b.dropCopy(c); err != nil {
		b.t.Fatal(err)
	}
}

func TestOnlyAConfirmationOrADropEndsARequest(t *testing.T) {
	for name, fault := range map[string]func(net.Conn){
		"silence":         func(net.Conn) {},
		"a full disk":     func(disk net.Conn) { answer(disk, syscall.ENOSPC, nil) },
		"a lost link":     func(disk net.Conn) { _ = disk.Close() },
		"a late answer":   func(disk net.Conn) { time.Sleep(2 * silence); answer(disk, 0, nil) },
		"garbage":         func(disk net.Conn) { _, _ = disk.Write(make([]byte, 16)) },
		"a wrong request": func(disk net.Conn) { _, _ = disk.Write(nbd.Reply{Cookie: 99}.Append(nil)) },
	} {
		for _, command := range []nbd.Command{nbd.Write, nbd.WriteZeroes, nbd.Flush} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					b := newBench(t)
					b.ask(command, nbd.MaxLength)
					answer(b.disks[0], 0, nil)
					b.expectReply(true)

					b.ask(command, nbd.MaxLength)
					fault(b.disks[0])
					time.Sleep(10 * silence)
					b.expectState(0, Failed)
					b.expectState(1, Attached) // an idle copy owes nothing
					b.mustDrop(newCopy("a", 2))
					b.expectReply(false)
					b.mustDrop(newCopy("a", 1))
					b.expectReply(true)
				})
			})
		}
	}
}

func TestAReadThatBreaksOffGoesToAnotherCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.ask(nbd.Read, 4)
		answer(b.disks[0], 0, []byte("ba"))
		_ = b.disks[0].Close()
		b.expectReply(false)
		b.mustDrop(newCopy("a", 1))
		m, _, _ := b.admitCopy(CatchUp{Copy: newCopy("a", 2)})
		b.connectDisk(m)
		for range 2 { // nor does a new one go to the copy that is catching up
			answer(b.disks[1], 0, []byte("good"))
			b.expectReply(true)
			got := make([]byte, 4)
			if _, err := io.ReadFull(b.engine, got); err != nil || !bytes.Equal(got, []byte("good")) {
				t.Errorf("got %q, %v", got, err)
			}
			b.ask(nbd.Read, 4)
		}
	})
}

func TestACopyHoldsWritesOnlyOnceItIsEqual(t *testing.T) {
	for _, equal := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			b := newBench(t)
			b.mustDrop(newCopy("a", 1))
			m, _, _ := b.admitCopy(CatchUp{Copy: newCopy("a", 2)})
			disk := b.connectDisk(m)
			b.ask(nbd.Write, 512)
			b.expectReply(false)
			if equal {
				b.promoteMember(m)
			}
			answer(disk, syscall.EIO, nil)
			b.expectReply(!equal)
			b.promoteMember(m)
			b.expectState(0, map[bool]State{false: Dropped, true: Failed}[equal])
		})
	}
}

func TestCloseWaitsForEveryCopyAndEndsWriting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		_, _, _ = b.admitCopy(CatchUp{Copy: newCopy("c", 1), Whole: true})
		go b.close()
		answer(b.disks[0], 0, nil)
		answer(b.disks[1], syscall.EIO, nil)
		b.expectState(2, Dropped)
		if b.readStatus().Closed {
			t.Error("closed before the failed copy was dropped")
		}
		b.mustDrop(newCopy("b", 1))
		synctest.Wait()
		if !b.readStatus().Closed {
			t.Error("not closed")
		}
		if _, _, err := b.admitCopy(CatchUp{Copy: newCopy("b", 2)}); !errors.Is(err, errClosed) {
			t.Errorf("got %v, want errClosed", err)
		}
		b.ask(nbd.Write, 512)
		b.expectReply(false)
		if err := <-b.ended; !strings.Contains(err.Error(), "closed") {
			t.Errorf("got %v, want the gate to end", err)
		}
	})
}

func TestChangesOfMembersThatAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		catchUp := func(stamp copies.Stamp, attempt uint64, whole bool) error {
			_, _, err := b.admitCopy(CatchUp{Copy: newCopy(stamp, attempt), Whole: whole})
			return err
		}
		for i, step := range []struct {
			got  error
			want string
		}{
			{catchUp("a", 2, true), "drop it first"},
			{catchUp("c", 1, false), "not known"},
			{catchUp("c", 1, true), ""},
			{catchUp("c", 1, true), ""}, // repeated after a restart of the caller
			{catchUp("d", 1, true), "places of the writer are taken"},
			{b.dropCopy(newCopy("a", 1)), ""},
			{b.dropCopy(newCopy("b", 1)), "the last that has all writes"},
			{b.dropCopy(newCopy("c", 1)), ""},
			{catchUp("c", 2, false), "not known"},
			{catchUp("d", 1, true), ""}, // in the place of c, so that a stays tracked
			{catchUp("a", 2, false), ""},
		} {
			if (step.got == nil) != (step.want == "") || step.got != nil && !strings.Contains(step.got.Error(), step.want) {
				t.Errorf("step %d: got %v, want %q", i, step.got, step.want)
			}
		}
	})
}

func TestASilentCopyIsAwaitedWhileNoOtherAnswers(t *testing.T) {
	for name, loseOther := range map[string]func(*bench){
		"it is the last":           func(b *bench) { b.mustDrop(newCopy("b", 1)) },
		"the other is silent, too": func(b *bench) { go b.requestFlush(b.places[1]); _, _ = nbd.ReadRequest(b.disks[1]) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBench(t)
				loseOther(b)
				b.ask(nbd.Write, 512)
				time.Sleep(10 * silence)
				b.expectState(0, Attached)
				if got := b.readStatus().Copies[1]; got.State == Failed {
					t.Errorf("got %+v, want it not to have failed", got)
				}
				time.Sleep(20 * silence) // but not for ever
				b.expectState(0, Failed)
				b.expectReply(false)
				b.mustDrop(newCopy("b", 1))
			})
		})
	}
}

func TestAPausedEngineFailsNoCopy(t *testing.T) {
	t.Run("within a write", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			b := newBench(t)
			_, _ = b.engine.Write(nbd.Request{Command: nbd.Write, Length: 512}.Append(nil))
			time.Sleep(50 * silence)
			b.expectState(0, Attached)
			_, _ = b.engine.Write(make([]byte, 512))
			time.Sleep(2 * silence) // now it is the copy's turn
			b.expectState(0, Failed)
		})
	})
	t.Run("before a reply", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			b := newBench(t)
			for range 2 {
				_, _ = b.engine.Write(nbd.Request{Command: nbd.Flush}.Append(nil))
				go answer(b.disks[0], 0, nil)
				synctest.Wait()
			}
			time.Sleep(50 * silence)
			b.expectState(0, Attached)
		})
	})
}
