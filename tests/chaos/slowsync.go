package main

import (
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// slowSyncs delays every fsync and fdatasync of a lab, in daemons and pods alike. A seccomp filter,
// which they all inherit, has the kernel ask this process before it lets such a call go on.
type slowSyncs struct{ delay atomic.Int64 }

// notification and response are the kernel's seccomp_notif and seccomp_notif_resp.
type (
	notification struct {
		id uint64
		_  [72]byte
	}
	response struct {
		id    uint64
		_     [12]byte
		flags uint32
	}
)

// interceptChildren calls start so that the syncs of all programs that it starts pass s.
func (s *slowSyncs) interceptChildren(start func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the filter is this thread's, which ends with the goroutine
		listener, err := installSyncFilter()
		if err == nil {
			go s.answerKernel(listener)
			err = start()
		}
		done <- err
	}()
	return <-done
}

func installSyncFilter() (listener uintptr, err error) {
	const load, jump, ret = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, unix.BPF_RET | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: load}, // the number of the call
		{Code: jump, K: unix.SYS_FSYNC, Jt: 2},
		{Code: jump, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: ret, K: unix.SECCOMP_RET_ALLOW},
		{Code: ret, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	// Go's own signals must not have the wait begin again.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return 0, fmt.Errorf("intercept syncs, which needs Linux 5.19: %w", errno)
	}
	return listener, nil
}

// answerKernel lets each call go on after the delay, until no program with the filter is left.
func (s *slowSyncs) answerKernel(listener uintptr) {
	for {
		ready := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(ready, -1); errors.Is(err, unix.EINTR) {
			continue
		}
		if ready[0].Revents&unix.POLLIN == 0 {
			return
		}
		var call notification
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&call))); errno != 0 {
			continue // the caller was killed
		}
		time.AfterFunc(time.Duration(s.delay.Load()), func() {
			answer := response{id: call.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
			for errno := unix.EINTR; errno == unix.EINTR; {
				_, _, errno = unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&answer)))
			}
		})
	}
}
