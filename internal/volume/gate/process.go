package gate

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/atomicfile"
)

// Process is a gate, as it sees itself.
type Process struct {
	// Dir is Config.Dir.
	Dir string
	// Lock holds Dir. The gate's engines must inherit it.
	Lock *os.File
	// Settings are those given to Start, as JSON.
	Settings json.RawMessage

	report  *os.File
	control net.Listener
}

// Run is the life of a process that [Start] made. It returns the error of its role's function,
// after which the process must exit: that ends the engine, and all that is left running.
func Run(ctx context.Context, roles map[Role]func(context.Context, *Process) error) error {
	const lockFD, reportFD = 3, 4
	var o order
	if err := json.NewDecoder(os.Stdin).Decode(&o); err != nil {
		return fmt.Errorf("read the gate's order: %w", err)
	}
	// Writeback waits for the gate and its engine, so their own allocations must not wait for writeback.
	// The engine inherits the mark. Without CAP_SYS_RESOURCE, or with cgo, they run without it.
	_, _, _ = syscall.AllThreadsSyscall6(syscall.SYS_PRCTL, unix.PR_SET_IO_FLUSHER, 1, 0, 0, 0, 0)
	syscall.CloseOnExec(lockFD)
	syscall.CloseOnExec(reportFD)
	p := &Process{Dir: o.Dir, Lock: os.NewFile(lockFD, "lock"), Settings: o.Settings, report: os.NewFile(reportFD, "report")}
	err := p.runRole(ctx, roles[o.Role], o.IsChild)
	if err != nil {
		_, _ = p.report.WriteString(err.Error()) // fails once the starter was told that all is well
		_ = p.report.Close()
	}
	return err
}

func (p *Process) runRole(ctx context.Context, run func(context.Context, *Process) error, isChild bool) error {
	if run == nil {
		return fmt.Errorf("%s does not know this role of a gate", os.Args[0])
	}
	if isChild {
		return run(ctx, p)
	}
	alive, err := lockAliveFile(p.Dir)
	if err != nil {
		return fmt.Errorf("mark the gate as alive: %w", err)
	}
	defer alive.Close()
	if p.control, err = Listen(p.Dir, controlSocket); err != nil {
		return err
	}
	return run(ctx, p)
}

func lockAliveFile(dir string) (*os.File, error) {
	path := filepath.Join(dir, aliveFile)
	if err := atomicfile.Write(path, nil, 0o600); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return nil, err
	}
	if err := syscall.FcntlFlock(f.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_WRLCK}); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// RunChild runs a role to its end in a process of its own. It is for work that the kernel may hold
// beyond any signal. The child holds Dir as an engine does, so [Stop] waits for it.
func (p *Process) RunChild(ctx context.Context, role Role) error {
	stdin, err := json.Marshal(order{Role: role, Dir: p.Dir, IsChild: true})
	if err != nil {
		return err
	}
	messages, report, err := os.Pipe()
	if err != nil {
		return err
	}
	defer messages.Close()
	cmd := exec.CommandContext(ctx, "/proc/self/exe", os.Args[1:]...) // an upgrade may have replaced the file
	cmd.Stdin, cmd.Stderr, cmd.ExtraFiles = bytes.NewReader(stdin), os.Stderr, []*os.File{p.Lock, report}
	err = cmd.Start()
	_ = report.Close() // the child has its own
	if err != nil {
		return fmt.Errorf("start the gate's child: %w", err)
	}
	message, _ := io.ReadAll(messages) // Wait tells whether it failed
	if err := cmd.Wait(); err != nil {
		return errors.New(cmp.Or(string(message), "the gate's child: "+err.Error()))
	}
	return nil
}

// Serve tells the starter that the gate is ready, and answers each [Call] by handle, concurrently,
// until ctx ends.
func Serve[Request any](ctx context.Context, p *Process, handle func(Request) (any, error)) {
	_, _ = p.report.WriteString(readyMark) // the starter may be gone
	_ = p.report.Close()
	Accept(ctx, p.control, func(conn net.Conn) {
		defer conn.Close()
		var request Request
		if json.NewDecoder(conn).Decode(&request) != nil {
			return // the caller has given up
		}
		var a answer
		result, err := handle(request)
		if err == nil {
			a.Result, err = json.Marshal(result)
		}
		if err != nil {
			a.Error = err.Error()
		}
		_ = json.NewEncoder(conn).Encode(a) // the caller may be gone
	})
}
