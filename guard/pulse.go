package guard

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A daemon that is silent for so many beats hangs: one that does nothing for a
// minute, one that is at work, or starved by others, for five.
const (
	stillBeats = 6
	busyBeats  = 30
)

// PulsePath returns the socket on which the daemon answers the guard's liveness checks.
func PulsePath(stateDir string) string { return filepath.Join(stateDir, "pulse.sock") }

// ServePulse answers the guard until ctx ends. alive returns if the daemon is
// well, and blocks if it hangs.
func ServePulse(ctx context.Context, stateDir string, alive func()) error {
	l, err := listenUnix(ctx, PulsePath(stateDir))
	if err != nil {
		return err
	}
	return serveConnections(ctx, l, func(_ context.Context, conn net.Conn) {
		alive()
		_, _ = conn.Write([]byte{'\n'}) // the guard may have hung up
	})
}

// observation is the result of one liveness check of the daemon.
type observation struct {
	pid      int
	answered bool
	// mute says that the socket does not exist: the daemon starts, or is an old version.
	notListening bool
	traced       bool          // a debugger holds it
	cpu          time.Duration // it has used so far
	late         bool          // this look came late: the machine slept, or is starved
}

// hangDetector judges whether the daemon hangs. It is pure.
type hangDetector struct {
	lastSeen    observation
	idleBeats   int // beats without an answer, nor any work
	silentBeats int // beats without an answer
}

// detectHang takes a sign and reports whether the daemon hangs.
func (p *hangDetector) detectHang(s observation) bool {
	idle := s.cpu-p.lastSeen.cpu < 100*time.Millisecond
	fresh := s.pid != p.lastSeen.pid
	p.lastSeen = s
	if fresh || s.answered || s.notListening || s.traced || s.late {
		p.idleBeats, p.silentBeats = 0, 0
		return false
	}
	p.silentBeats++
	if idle {
		p.idleBeats++
	} else {
		p.idleBeats = 0
	}
	return p.idleBeats >= stillBeats || p.silentBeats >= busyBeats
}

// watchPulse has a daemon that hangs replaced, until ctx ends, and keeps its
// log and containerd's from growing without bound.
func (s *Supervisor) watchPulse(ctx context.Context) {
	var p hangDetector
	tick := time.NewTicker(s.cfg.Beat)
	defer tick.Stop()
	for last := time.Now(); ; last = time.Now() {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		s.trimLogs(ctx)
		late := time.Since(last) > 2*s.cfg.Beat
		pid := s.daemon.currentState().PID
		if pid == 0 {
			continue
		}
		now := s.observeDaemon(ctx, pid)
		now.late = late
		if p.detectHang(now) {
			s.cfg.Log.ErrorContext(ctx, "daemon is unresponsive, restarting it", "pid", pid, "beats", p.silentBeats)
			_ = s.daemon.requestRestart(errHangs) // it has ended by itself
		}
	}
}

func (s *Supervisor) trimLogs(ctx context.Context) {
	for _, u := range []*unit{s.engine, s.daemon, s.standby.unit} {
		if u == nil || u.command.Log == "" {
			continue
		}
		if err := trimLog(u.command.Log, logLimit); err != nil {
			s.cfg.Log.WarnContext(ctx, "cannot trim log", "name", u.name, "error", err)
		}
	}
}

// observeDaemon looks for signs of life of the process.
func (s *Supervisor) observeDaemon(ctx context.Context, pid int) observation {
	out := observation{pid: pid}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Beat/2)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", PulsePath(s.cfg.StateDir))
	if err != nil {
		out.notListening = true
	} else {
		defer conn.Close()
		stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) })
		defer stop()
		n, _ := conn.Read(make([]byte, 1))
		out.answered = n == 1
	}
	out.cpu, _ = cpuTime(pid) // unknown counts as none
	out.traced = isTraced(pid)
	return out
}

// cpuTime returns the CPU time that a process has used, user and system: fields 14 and 15
// of its stat, in ticks of a hundredth of a second.
func cpuTime(pid int) (time.Duration, error) {
	fields, err := readStatFields(pid)
	if err != nil {
		return 0, err
	}
	var sum uint64
	for _, f := range fields[11:13] {
		n, err := strconv.ParseUint(string(f), 10, 64)
		if err != nil {
			return 0, fmt.Errorf("read CPU time of process %d: %w", pid, err)
		}
		sum += n
	}
	return time.Duration(sum) * 10 * time.Millisecond, nil
}

func isTraced(pid int) bool {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status")
	if err != nil {
		return false
	}
	_, after, ok := bytes.Cut(b, []byte("TracerPid:\t"))
	return ok && !bytes.HasPrefix(after, []byte("0\n"))
}

// abortWithin bounds the time in which a hanging process writes its stacks. A watchdog has
// less: the next one must run before the lease is over.
const (
	abortWithin         = 10 * time.Second
	abortWatchdogWithin = time.Second
)

// quitWithStacks ends a process that hangs: the Go runtime answers SIGQUIT with the
// stacks of all goroutines, in the log.
func (p *process) quitWithStacks(ctx context.Context, within time.Duration) (exitStatus, error) {
	for _, sig := range []syscall.Signal{unix.SIGQUIT, unix.SIGCONT} { // it may have been stopped
		if err := p.sendSignal(sig); err != nil {
			return exitStatus{}, fmt.Errorf("abort process %d: %w", p.PID, err)
		}
	}
	return p.waitOrKill(ctx, within)
}
