// Package osthread runs code that changes its operating system thread: the thread's
// namespaces or cgroups.
//
// Its invariant: such code never runs on the main thread. Go cannot end that one, and
// /proc/PID describes the whole process by it.
package osthread

import (
	"os"
	"runtime"
	"syscall"
)

// Do runs f on a thread that ends with the call, and returns its error. Goroutines that f
// starts run on other threads. If f ends its goroutine, as [testing.T.Fatal] does, Do
// returns nil.
func Do(f func() error) (err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		if syscall.Gettid() != os.Getpid() {
			err = f() // still locked: the thread ends with the goroutine
			return
		}
		defer runtime.UnlockOSThread()
		err = Do(f) // elsewhere, since this goroutine occupies the main thread
	}()
	<-done
	return err
}
