//go:build linux && !clientonly

package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"skein.dev/skein/api/rootfile"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/daemon"
	"skein.dev/skein/engine/programs"
	"skein.dev/skein/guard"
	"skein.dev/skein/internal/userfile"
	"skein.dev/skein/lab"
)

const (
	// serviceUnit is that of the packages: provision/package/skein.service.
	serviceUnit = "skein.service"
	// guardWithin bounds the wait for a new guard's first answer.
	guardWithin = 30 * time.Second
)

// newService makes the command of the systemd unit. Unlike `start` it does not wait for the peer to
// be Ready, which after a power cut takes other machines; and it ends as the small program of the guard.
func newService(c Config) *cobra.Command {
	p := peerFlags{ignoresFileVIP: true}
	var onlyAsk, halt bool
	cmd := &cobra.Command{
		Use: "service", Short: "Start this machine's peer if needed, and represent it as a service (run by systemd)", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if onlyAsk {
				if _, err := (&ownPeerFlags{}).loadPeer(); err != nil {
					return exitCode(1)
				}
				return nil
			}
			if err := p.readFile(cmd.Flags()); err != nil {
				return err
			}
			if hasLeft(p.config.DataDir) {
				c.stepPrinter()("this machine is not a peer: `skein up` creates a cluster, `skein join` joins one")
				return guard.NotifySystemd("READY=1")
			}
			peer, err := daemon.FindPeer(p.config.DataDir)
			if err != nil {
				return err
			}
			if halt {
				return guard.Halt(cmd.Context(), peer.StateDir)
			}
			runs, err := guard.IsRunning(cmd.Context(), peer.StateDir)
			if err == nil && !runs {
				err = c.startForService(cmd, &p)
			}
			if err != nil {
				return err
			}
			return becomeFollower(peer.StateDir)
		},
	}
	p.addFlags(cmd.Flags())
	cmd.Flags().BoolVar(&onlyAsk, "is-peer", false, "only check that the machine has a peer, and fail otherwise (used before a package is removed)")
	cmd.Flags().BoolVar(&halt, "shutdown", false, "stop the pods with their grace periods, then the peer (for init systems other than systemd, when the machine shuts down)")
	return cmd
}

// startForService starts the guard, and returns when that answers.
func (c Config) startForService(cmd *cobra.Command, p *peerFlags) error {
	ctx := cmd.Context()
	if err := c.resumeSettings(cmd, p, nil); err != nil {
		return err
	}
	l, err := c.prepareStart(ctx, p)
	if err != nil {
		return err
	}
	l.printAdvice(ctx)
	ended, err := l.startGuard(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, guardWithin)
	defer cancel()
	for {
		if _, err := guard.Ask(ctx, p.config.StateDir, guard.Look); err == nil {
			return nil
		}
		select {
		case err := <-ended:
			return guardEnded(p.config, errors.Join(err, errStopped))
		default:
		}
		if err := sleep.For(ctx, 50*time.Millisecond); err != nil {
			return fmt.Errorf("wait for the guard: %w", err)
		}
	}
}

// becomeFollower replaces this process by the guard's program of this version, which needs a tenth of its
// memory. The guard that runs may be of another. It returns only with an error.
func becomeFollower(stateDir string) error {
	program, err := programs.Read(programs.Guard)
	if err != nil {
		return err
	}
	fd, err := unix.MemfdCreate(programs.Guard, unix.MFD_CLOEXEC) // /run may be noexec, and the disk full
	if err != nil {
		return fmt.Errorf("load the guard binary: %w", err)
	}
	file := os.NewFile(uintptr(fd), programs.Guard)
	defer file.Close()
	if _, err := file.Write(program); err != nil {
		return fmt.Errorf("load the guard binary: %w", err)
	}
	return fmt.Errorf("execute the guard binary: %w", unix.Exec(fmt.Sprintf("/proc/self/fd/%d", fd), []string{"skein-service", guard.FollowArg, stateDir}, os.Environ()))
}

// isMachinesOwn reports whether the peer is the one that the machine's configuration, and so the unit, is about.
func (l *launch) isMachinesOwn() bool {
	own, err := filepath.Abs((&ownPeerFlags{}).findDataDir())
	return err == nil && own == l.peer.DataDir && os.Getenv(lab.ConfigEnv) == ""
}

// environmentFile has lines NAME=VALUE for the machine's peer, such as HTTPS_PROXY.
const environmentFile = "/etc/default/skein"

// loadEnvironment sets the variables of environmentFile. The unit does not, for a human's start must have them too.
func loadEnvironment() error {
	text, err := rootfile.Read(environmentFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		if text, err = userfile.Decode(text); err != nil {
			return fmt.Errorf("read %s: %w", environmentFile, err)
		}
	}
	for _, v := range parseEnvironment(string(text)) {
		err = errors.Join(err, os.Setenv(v[0], v[1]))
	}
	return err
}

// parseEnvironment returns names and values. Quotes, spaces around = and a comment after the value are left out.
func parseEnvironment(text string) (all [][2]string) {
	assignment := regexp.MustCompile(`(?m)^[ \t]*(?:export[ \t]+)?(\w+)[ \t]*=(?:[ \t]*"(.*?)"|[ \t]*'(.*?)'|(.*?))(?:[ \t]+#.*|[ \t]*)$`)
	for _, m := range assignment.FindAllStringSubmatch(text, -1) {
		all = append(all, [2]string{m[1], m[2] + m[3] + strings.TrimSpace(m[4])})
	}
	return all
}

// startService has systemd stand for a peer that a human has started, if the unit is enabled: it is
// then watched, and stops in order with the machine.
func (l *launch) startService(ctx context.Context) {
	if _, err := os.Stat("/run/systemd/system"); err != nil || os.Getenv(lab.ConfigEnv) != "" || exec.CommandContext(ctx, "systemctl", "is-enabled", "--quiet", serviceUnit).Run() != nil {
		return
	}
	if !l.isMachinesOwn() {
		l.printStep("warning: the peer does not start with the machine until %s says `data-dir: %s`", daemon.DefaultConfigFile, l.peer.DataDir)
		return
	}
	if out, err := exec.CommandContext(ctx, "systemctl", "start", "--no-block", serviceUnit).CombinedOutput(); err != nil {
		l.printStep("warning: systemd does not watch the peer: %v: %s", err, out)
	}
}
