package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/osthread"
)

// ConfigEnv names the variable with the path of the configuration file of the lab's peer on
// which a command runs: the mesh's verbs then find that peer, or make one in its place, as
// they do on a machine of its own.
const ConfigEnv = "SKEIN_CONFIG"

// stdio holds the standard streams of a process, and its working directory.
type stdio struct {
	in       io.Reader
	out, err io.Writer
	dir      string // the root if empty
}

// startProcess starts argv in the peer's namespaces and cgroup. A peer that does not
// run gets new mounts; otherwise the process sees those of the peer's others.
// The process has a session of its own, so that an interrupt at the terminal
// reaches only the lab's command.
func startProcess(ctx context.Context, dir string, p Peer, argv []string, io stdio) (*exec.Cmd, error) {
	pids, err := listOwnPrograms(p.Cgroup)
	if err != nil {
		return nil, err
	}
	if err := writeConfig(p); err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.Dir = io.in, io.out, io.err, io.dir
	cmd.Env = append(os.Environ(), "KUBECONFIG="+p.Kubeconfig(), ConfigEnv+"="+p.ConfigFile())
	if p.Outside {
		cmd.Env = append(cmd.Env, proxyEnv(p.Network)...)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	err = osthread.Do(func() error {
		if err := enterNamespace(namespacePath(dir, p.Name), unix.CLONE_NEWNET); err != nil {
			return err
		}
		entered, err := enterMounts(pids)
		if err != nil {
			return err
		}
		if !entered {
			if err := unshareMounts(); err != nil {
				return err
			}
			if err := errors.Join(mountPlugins(p.PluginDir()), mountDeviceSpecs()); err != nil {
				return err
			}
		}
		// A leaf: with cgroup v2 no group that has children may have processes.
		v2, err := joinThread(filepath.Join(p.Cgroup, "lab"))
		if err != nil {
			return err
		}
		if v2 != nil {
			defer func() { _ = v2.Close() }()
			cmd.SysProcAttr.UseCgroupFD, cmd.SysProcAttr.CgroupFD = true, int(v2.Fd())
		}
		return cmd.Start()
	})
	if err != nil {
		return nil, fmt.Errorf("start %s on %s: %w", filepath.Base(argv[0]), p.Name, err)
	}
	return cmd, nil
}

// enterMounts puts the calling thread into the mount namespace that the
// processes share; processes that end meanwhile are passed over.
func enterMounts(pids []int) (bool, error) {
	own, err := os.Readlink("/proc/self/ns/mnt")
	if err != nil {
		return false, fmt.Errorf("read mount namespace: %w", err)
	}
	for _, pid := range pids {
		path := fmt.Sprintf("/proc/%d/ns/mnt", pid)
		if its, err := os.Readlink(path); err != nil || its == own {
			continue
		}
		if err := unix.Unshare(unix.CLONE_FS); err != nil {
			return false, fmt.Errorf("unshare file system context: %w", err)
		}
		err := enterNamespace(path, unix.CLONE_NEWNS)
		if err == nil {
			return true, nil
		}
		if !errors.Is(err, os.ErrNotExist) {
			return false, err
		}
	}
	return false, nil
}

// unshareMounts gives the calling thread a copy of the machine's mounts. They
// propagate within the copy, as systemd has it on a real machine: pods whose
// mounts propagate need that, and careless unmounts show there. Nothing of it
// reaches the machine's own mounts, nor the other way round.
func unshareMounts() error {
	if err := unix.Unshare(unix.CLONE_FS | unix.CLONE_NEWNS); err != nil {
		return fmt.Errorf("unshare mounts: %w", err)
	}
	for _, propagation := range []uintptr{unix.MS_PRIVATE, unix.MS_SHARED} {
		if err := unix.Mount("", "/", "", unix.MS_REC|propagation, ""); err != nil {
			return fmt.Errorf("set propagation of the peer's mounts: %w", err)
		}
	}
	return nil
}

// mountPlugins gives the peer a directory of its own where installers of other networks
// put their programs.
func mountPlugins(own string) error {
	const at = "/opt/cni/bin"
	for _, dir := range []string{own, at} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return fmt.Errorf("make directory of network plugins: %w", err)
		}
	}
	if err := unix.Mount(own, at, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount directory of network plugins: %w", err)
	}
	return nil
}

// mountDeviceSpecs gives the peer a directory of its own where drivers describe its devices
// for the runtime (CDI). As on a machine, it is empty after a restart.
func mountDeviceSpecs() error {
	const at = "/var/run/cdi"
	if err := os.MkdirAll(at, 0o755); err != nil {
		return fmt.Errorf("make directory of device specifications: %w", err)
	}
	if err := unix.Mount("tmpfs", at, "tmpfs", 0, "mode=755,size=16m"); err != nil {
		return fmt.Errorf("mount directory of device specifications: %w", err)
	}
	return nil
}

// runToEnd runs argv on the peer to its end; a failure carries the reason that it
// wrote to stderr.
func (l *Lab) runToEnd(ctx context.Context, p Peer, argv []string) (stdout string, err error) {
	var out, tail bytes.Buffer
	cmd, err := startProcess(ctx, l.cfg.Dir, p, argv, stdio{out: &out, err: io.MultiWriter(stepWriter{l.cfg.Out}, &tail)})
	if err != nil {
		return "", err
	}
	if err := cmd.Wait(); err != nil {
		return "", fmt.Errorf("peer %s: %s: %w", p.Name, shortCommand(argv), readReason(err, tail.String()))
	}
	return strings.TrimSpace(out.String()), nil
}

// stepWriter passes on the lines that tell a command's steps: its error, which comes last,
// is told by who ran it.
type stepWriter struct{ out io.Writer }

// Write implements [io.Writer]. Each call has whole lines, as the program writes them.
func (w stepWriter) Write(text []byte) (int, error) {
	for line := range bytes.Lines(text) {
		if bytes.HasPrefix(line, []byte("skein: ")) || bytes.HasPrefix(line, []byte("hint: ")) {
			continue
		}
		if _, err := w.out.Write(line); err != nil {
			return 0, fmt.Errorf("print steps: %w", err)
		}
	}
	return len(text), nil
}

// shortCommand returns the program's name and the first argument of a command line.
func shortCommand(argv []string) string {
	if len(argv) > 1 {
		return filepath.Base(argv[0]) + " " + argv[1]
	}
	return filepath.Base(argv[0])
}

// readReason returns the error of a command that ended with err, read from its stderr:
// the last line that is no hint, with the hint.
func readReason(err error, said string) error {
	lines := strings.Split(strings.TrimSpace(said), "\n")
	last := lines[len(lines)-1]
	advice, hinted := strings.CutPrefix(last, "hint: ")
	if hinted && len(lines) > 1 {
		last = lines[len(lines)-2]
	}
	if last = strings.TrimPrefix(last, "skein: "); last != "" {
		err = fmt.Errorf("%s (%w)", last, err)
	}
	if hinted {
		return hint.Add(err, advice)
	}
	return err
}

// Exec runs argv on the peer with the caller's working directory and these streams. An exit
// code that is not 0 is an *exec.ExitError.
func (l *Lab) Exec(ctx context.Context, name string, argv []string, in io.Reader, out, errOut io.Writer) error {
	if len(argv) == 0 {
		return errors.New("exec: no command given")
	}
	dir, err := os.Getwd()
	if err != nil {
		return fmt.Errorf("find working directory: %w", err)
	}
	var cmd *exec.Cmd
	err = l.withPeer(ctx, name, func(_ *state, p *Peer) error {
		path, err := exec.LookPath(argv[0])
		if err != nil {
			return err //nolint:wrapcheck // it names the command
		}
		cmd, err = startProcess(ctx, l.cfg.Dir, *p, append([]string{path}, argv[1:]...), stdio{in, out, errOut, dir})
		return err
	})
	if err != nil {
		return err
	}
	if err := cmd.Wait(); err != nil {
		return fmt.Errorf("exec on %s: %w", name, err)
	}
	return nil
}
