package raftstore

import (
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

func TestOnlyTheSyncOfTheLogHasPriorityAtTheDisk(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	read := func() uintptr {
		priority, _, _ := unix.RawSyscall(unix.SYS_IOPRIO_GET, ioprioWhoThread, 0, 0)
		return priority
	}
	before := read()
	if _, _, errno := unix.RawSyscall(unix.SYS_IOPRIO_SET, ioprioWhoThread, 0, ioprioRealTime); errno != 0 {
		t.Skipf("the real-time class needs root: %v", errno)
	}
	setIOPriority(before)
	var during uintptr
	_ = runWithIOPriority(func() error { during = read(); return nil })
	if after := read(); during != ioprioRealTime || after != before {
		t.Errorf("priorities before, during and after: %#x, %#x, %#x", before, during, after)
	}

	const unsetOnOldKernels = 4 // they report it, and no kernel takes it
	setIOPriority(ioprioRealTime)
	defer setIOPriority(before)
	if setIOPriority(unsetOnOldKernels); read() == ioprioRealTime {
		t.Error("a thread that had no priority keeps that of the log")
	}
}
