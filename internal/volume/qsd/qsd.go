// Package qsd starts qemu-storage-daemon, the engine of replicated volumes, and speaks to its monitor.
//
// Its invariant: an engine does not outlive the process that started it.
package qsd

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"syscall"
)

// ErrMissing says that this machine lacks the engine, and names the packages that have it.
var ErrMissing = errors.New("replicated volumes need the program qemu-storage-daemon: " +
	"install the package that has it (qemu-system-common on Debian 12; elsewhere try qemu-utils or qemu-img)")

// Find returns the path of the engine, or ErrMissing.
func Find() (string, error) {
	path, err := exec.LookPath("qemu-storage-daemon")
	if err != nil {
		return "", ErrMissing
	}
	return path, nil
}

// Object is a JSON object of QEMU's schema.
type Object = map[string]any

// Command is the command line of an engine. Its zero value is empty.
type Command struct {
	args  []string
	files []*os.File
}

// Add appends an option whose value is an object.
func (c *Command) Add(option string, value Object) {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	c.args = append(c.args, option, string(text))
}

// Inherit has the engine inherit f, which stays the caller's, and returns its number there.
func (c *Command) Inherit(f *os.File) string {
	c.files = append(c.files, f)
	return strconv.Itoa(2 + len(c.files))
}

// AddMonitor has the engine serve QMP on a connected socket, whose other end is for [NewMonitor].
func (c *Command) AddMonitor(socket *os.File) {
	c.args = append(c.args, "--chardev", "socket,id=monitor,fd="+c.Inherit(socket), "--monitor", "chardev=monitor")
}

// Engine is a running qemu-storage-daemon.
type Engine struct {
	process *os.Process
	ended   chan struct{}
}

// Start starts an engine. It writes its messages to this process's stderr.
func (c *Command) Start() (*Engine, error) {
	path, err := Find()
	if err != nil {
		return nil, err
	}
	e := &Engine{ended: make(chan struct{})}
	started := make(chan error)
	go func() {
		runtime.LockOSThread() // the kernel sends Pdeathsig when the thread ends, not the process
		defer runtime.UnlockOSThread()
		process, err := os.StartProcess(path, append([]string{path}, c.args...), &os.ProcAttr{
			Files: append([]*os.File{os.Stdin, os.Stderr, os.Stderr}, c.files...),
			Sys:   &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL},
		})
		e.process = process
		started <- err
		if err == nil {
			_, _ = process.Wait() // its messages say why
			close(e.ended)
		}
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start the engine: %w", err)
	}
	return e, nil
}

// Ended is closed when the process is gone. The kernel has then finished all its writes.
func (e *Engine) Ended() <-chan struct{} { return e.ended }

// Kill ends the engine without waiting: on a disk that hangs, that takes as long as the disk.
func (e *Engine) Kill() {
	_ = e.process.Kill() // it may have ended
}

// NewSocketPair returns a connection, and its other end for [Command.Inherit].
func NewSocketPair() (net.Conn, *os.File, error) {
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("make a socket pair: %w", err)
	}
	ours, theirs := os.NewFile(uintptr(fds[0]), "socket"), os.NewFile(uintptr(fds[1]), "socket")
	defer ours.Close()
	conn, err := net.FileConn(ours)
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("make a socket pair: %w", err), theirs.Close())
	}
	return conn, theirs, nil
}
