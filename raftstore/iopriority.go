package raftstore

import (
	"runtime"

	"golang.org/x/sys/unix"
)

// From ioprio_set(2).
const (
	ioprioWhoThread  = 1
	ioprioFirstClass = 1 << 13              // real time
	ioprioRealTime   = ioprioFirstClass | 4 // its middle level
)

// runWithIOPriority has the disk serve what do writes before the requests of pods, where its
// scheduler knows priorities (mq-deadline, BFQ). Without the right to that, do runs as it is.
// Only the log gets this: snapshots, logs and images of the same process can wait.
func runWithIOPriority(do func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if before, _, errno := unix.RawSyscall(unix.SYS_IOPRIO_GET, ioprioWhoThread, 0, 0); errno == 0 {
		setIOPriority(ioprioRealTime)
		defer setIOPriority(before)
	}
	return do()
}

func setIOPriority(priority uintptr) {
	if priority < ioprioFirstClass {
		priority = 0 // old kernels report "no class" with a level, which they refuse to set
	}
	_, _, _ = unix.RawSyscall(unix.SYS_IOPRIO_SET, ioprioWhoThread, 0, priority)
}
