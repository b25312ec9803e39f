// Package inherit removes the restrictions that a process inherits from the shell that started
// it, so that a peer and its pods behave the same after `skein up` as after a boot.
//
// Its invariant: it only raises limits and priorities. What an administrator has raised
// further, in the systemd unit for example, stays.
package inherit

import (
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	// openFiles is the LimitNOFILE of the systemd unit.
	openFiles = 1 << 20
	// mostOpenFiles is the highest limit that is taken for an administrator's choice.
	mostOpenFiles = 16 << 20
	// systemdDefault is the stack size and the locked memory that systemd gives a service.
	systemdDefault = 8 << 20
)

// ResetProcess sets the umask to 022 and raises the resource limits to those of the systemd
// unit. Where a hard limit cannot be raised, as in a container, the soft one is raised to it.
func ResetProcess() {
	unix.Umask(0o022)
	for resource, least := range map[int]uint64{
		unix.RLIMIT_NOFILE: openFiles, unix.RLIMIT_STACK: systemdDefault, unix.RLIMIT_MEMLOCK: systemdDefault,
		unix.RLIMIT_NPROC: unix.RLIM_INFINITY, unix.RLIMIT_FSIZE: unix.RLIM_INFINITY, unix.RLIMIT_CPU: unix.RLIM_INFINITY,
		unix.RLIMIT_AS: unix.RLIM_INFINITY, unix.RLIMIT_DATA: unix.RLIM_INFINITY,
	} {
		raiseLimit(resource, least)
	}
}

// raiseLimit sets the limit even if it looks high enough: the Go runtime raises the limit of
// open files for itself, and restores the old one for other programs unless it was set.
func raiseLimit(resource int, least uint64) {
	var have unix.Rlimit
	if unix.Getrlimit(resource, &have) != nil {
		return
	}
	want := unix.Rlimit{Cur: max(have.Cur, least), Max: max(have.Max, least)}
	if resource == unix.RLIMIT_NOFILE {
		// The runtime has replaced the soft limit, so the hard one counts, unless that means
		// "unlimited": some programs try to close every possible descriptor.
		if want.Cur = want.Max; want.Cur > mostOpenFiles {
			want.Cur = least
		}
	}
	if unix.Setrlimit(resource, &want) != nil {
		_ = unix.Setrlimit(resource, &unix.Rlimit{Cur: min(want.Cur, have.Max), Max: have.Max}) // within the hard limit it is always allowed
	}
}

// The I/O priority of a thread, from ioprio_set(2).
const (
	ioprioWhoProcess = 1
	ioprioClassShift = 13
	ioprioClassIdle  = 3
)

// ResetThread undoes nice, ionice, chrt and nohup for the program that the calling thread is
// about to execute, and unblocks all signals. The caller must be locked to its thread. What the
// kernel does not allow stays as it is.
func ResetThread() {
	if attr, err := unix.SchedGetAttr(0, 0); err == nil {
		if attr.Nice > 0 || attr.Policy == unix.SCHED_IDLE || attr.Policy == unix.SCHED_BATCH {
			_ = unix.SchedSetAttr(0, &unix.SchedAttr{Policy: unix.SCHED_NORMAL}, 0)
		}
	}
	if prio, _, errno := unix.Syscall(unix.SYS_IOPRIO_GET, ioprioWhoProcess, 0, 0); errno == 0 && prio>>ioprioClassShift == ioprioClassIdle {
		_, _, _ = unix.Syscall(unix.SYS_IOPRIO_SET, ioprioWhoProcess, 0, 0)
	}
	// An ignored signal stays ignored across exec, a handled one gets its default action. The
	// Go runtime handles all others by itself.
	signal.Notify(make(chan os.Signal, 1), unix.SIGHUP, unix.SIGINT, unix.SIGTSTP, unix.SIGTTIN, unix.SIGTTOU)
	_ = unix.PthreadSigmask(unix.SIG_SETMASK, &unix.Sigset_t{}, nil)
}

// CompletePath returns env with the system's directories appended to its PATH, if it has one.
// After `su` or in cron, PATH lacks the directories of mkfs, blkid and iscsiadm.
func CompletePath(env []string) []string {
	out := slices.Clone(env)
	for i, entry := range out {
		value, ok := strings.CutPrefix(entry, "PATH=")
		if !ok {
			continue
		}
		dirs := filepath.SplitList(value)
		for _, dir := range []string{"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"} {
			if !slices.Contains(dirs, dir) {
				dirs = append(dirs, dir)
			}
		}
		out[i] = "PATH=" + strings.Join(dirs, ":")
	}
	return out
}
