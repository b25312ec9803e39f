//go:build linux && !clientonly

package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/tools/clientcmd"

	"skein.dev/skein/cloud/rpc"
	"skein.dev/skein/daemon"
	"skein.dev/skein/lab"
)

// defaultLab is the lab's directory if --lab-dir names no other.
const defaultLab = "/var/lib/skein-lab"

// labFlags opens the lab that a command works on.
type labFlags struct{ dir string }

func (f *labFlags) openLab(c Config) (*lab.Lab, error) {
	exe, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find the skein binary: %w", err)
	}
	return lab.New(lab.Config{
		Dir: f.dir, Commands: lab.Skein{Program: exe}, HasLeft: hasLeft,
		Forwarder: []string{exe, "lab", "forward", "--lab-dir", f.dir}, Out: c.Streams.ErrOut,
	})
}

// hasLeft reports whether there is no peer in dataDir, or one that is no member of its mesh
// any more as far as this machine knows.
func hasLeft(dataDir string) bool {
	if _, err := daemon.FindPeer(dataDir); err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	gone, err := daemon.ReadFarewell(dataDir)
	return err == nil && gone != nil
}

func newLab(c Config) *cobra.Command {
	f := &labFlags{}
	cmd := &cobra.Command{Use: "lab", Short: "Run a test cluster of several peers on this machine, and inject faults"}
	cmd.PersistentFlags().StringVar(&f.dir, "lab-dir", defaultLab, "directory of the lab")
	cmd.AddCommand(
		newLabUp(c, f), newLabStatus(c, f), newLabKubeconfig(c, f), newLabKill(c, f), newLabPause(c, f), newLabExec(c, f), newLabImport(c, f), newLabForward(f),
		labVerb(c, f, "down", "Delete the lab and all its data", cobra.NoArgs,
			func(cmd *cobra.Command, l *lab.Lab, _ []string) error { return l.Down(cmd.Context()) }),
		labVerb(c, f, "start PEER", "Start a peer that was stopped or killed", cobra.ExactArgs(1),
			func(cmd *cobra.Command, l *lab.Lab, args []string) error { return l.Start(cmd.Context(), args[0]) }),
		labVerb(c, f, "stop PEER", "Stop a peer gracefully; its containers keep running", cobra.ExactArgs(1),
			func(cmd *cobra.Command, l *lab.Lab, args []string) error { return l.Stop(cmd.Context(), args[0]) }),
		labVerb(c, f, "leave PEER", "Remove a peer from the cluster and the lab", cobra.ExactArgs(1),
			func(cmd *cobra.Command, l *lab.Lab, args []string) error { return l.Leave(cmd.Context(), args[0]) }),
		labVerb(c, f, "cut PEER...", "Cut peers off from the rest", cobra.MinimumNArgs(1),
			func(cmd *cobra.Command, l *lab.Lab, args []string) error { return l.Cut(cmd.Context(), args...) }),
		labVerb(c, f, "mute PEER...", "Drop all packets that the peers send; they still receive", cobra.MinimumNArgs(1),
			func(cmd *cobra.Command, l *lab.Lab, args []string) error { return l.Mute(cmd.Context(), args...) }),
		labVerb(c, f, "resume PEER", "Resume a paused peer", cobra.ExactArgs(1),
			func(cmd *cobra.Command, l *lab.Lab, args []string) error { return l.Resume(cmd.Context(), args[0]) }),
		labVerb(c, f, "move PEER...", "Give peers new addresses, as new DHCP leases would", cobra.MinimumNArgs(1),
			func(cmd *cobra.Command, l *lab.Lab, args []string) error { return l.Move(cmd.Context(), args...) }),
		labVerb(c, f, "connect DIR", "Let the machines of this lab and of the one in DIR reach each other", cobra.ExactArgs(1),
			func(cmd *cobra.Command, l *lab.Lab, args []string) error { return l.Connect(cmd.Context(), args[0]) }),
		labVerb(c, f, "heal", "Undo all cuts and mutes", cobra.NoArgs,
			func(cmd *cobra.Command, l *lab.Lab, _ []string) error { return l.Heal(cmd.Context()) }),
	)
	return cmd
}

// labVerb makes a command that opens the lab and calls do.
func labVerb(c Config, f *labFlags, use, short string, args cobra.PositionalArgs, do func(*cobra.Command, *lab.Lab, []string) error) *cobra.Command {
	return &cobra.Command{Use: use, Short: short, Args: args, RunE: func(cmd *cobra.Command, args []string) error {
		l, err := f.openLab(c)
		if err != nil {
			return err
		}
		return do(cmd, l, args)
	}}
}

func newLabUp(c Config, f *labFlags) *cobra.Command {
	var m lab.Mesh
	var images string
	cmd := labVerb(c, f, "up", "Create the lab's cluster, or start it again", cobra.NoArgs,
		func(cmd *cobra.Command, l *lab.Lab, _ []string) error {
			files, err := findImages(images)
			if err != nil {
				return err
			}
			if err := daemon.CheckTunnel(m.Network.Overlay); err != nil {
				return err
			}
			if err := l.Up(cmd.Context(), m); err != nil {
				return err
			}
			aside := c
			aside.Streams.Out = c.Streams.ErrOut
			if err := aside.importToLab(cmd.Context(), l, files); err != nil {
				return err
			}
			path, err := l.Kubeconfig()
			if err != nil {
				return err
			}
			s, err := l.Status()
			if err != nil {
				return err
			}
			program := nameProgram(c.Program)
			own := program + " lab"
			if f.dir != defaultLab {
				own += " --lab-dir " + f.dir
			}
			c.stepPrinter()(describeLab(program, own, path, s.Outside))
			return nil
		})
	cmd.Flags().IntVar(&m.Peers, "peers", 0, "number of peers (default 3, or as many as the lab has)")
	cmd.Flags().IntVar(&m.Workers, "workers", 0, "number of workers (default as many as the lab has)")
	cmd.Flags().StringVar((*string)(&m.Network.IPFamily), "ip-family", "", "addresses of a new lab's machines, pods and Services: ipv4 (default), ipv6 or dual")
	cmd.Flags().StringVar(&m.Network.Overlay, "overlay", "", "the peers' --overlay in a new lab (default auto)")
	cmd.Flags().BoolVar(&m.Network.Cloud, "cloud", false, "make a new lab act as its peers' cloud provider, with pod routes and load balancers")
	cmd.Flags().IntVar(&m.Network.Number, "number", 0, "a new lab's machines have 198.18.NUMBER.0/24 and its pods 10.(244+NUMBER).0.0/16, so that it can be connected to another")
	cmd.Flags().StringToStringVar(&m.Settings, "set", nil, "flags of skein up for the machines that are added, as proxy-mode=ipvs,monitoring=false")
	cmd.Flags().StringVar(&images, "images", "", "directory whose .tar files are imported as images on every peer")
	cmd.Flags().BoolVar(&m.Internet, "internet", false, "let the peers pull images through this machine's network; pods still have no outside access")
	return cmd
}

// describeLab says what to do with a lab that is up, in commands that work when
// they are pasted: program and own are how skein and its verbs for this lab are called.
func describeLab(program, own, kubeconfig string, outside bool) string {
	text := fmt.Sprintf(`
The cluster is Ready. Next:
  export KUBECONFIG=%[2]s
  %[1]s status
  %[1]s kubectl get nodes
  %[1]s kubectl port-forward service/NAME 8080:80   # node ports are the peers', not this machine's`, program, kubeconfig)
	if !outside {
		text += fmt.Sprintf(`
The peers cannot pull images: they have no internet access. Import yours:
  docker save IMAGE | %s import -   # or make the lab with --internet`, own)
	}
	return text
}

// findImages lists the image files of a directory, none if it has no name.
func findImages(dir string) ([]string, error) {
	if dir == "" {
		return nil, nil
	}
	if _, err := os.Stat(dir); err != nil {
		return nil, fmt.Errorf("load images: %w", err)
	}
	files, err := filepath.Glob(filepath.Join(dir, "*.tar"))
	if err != nil {
		return nil, fmt.Errorf("load images: %w", err)
	}
	return files, nil
}

func newLabStatus(c Config, f *labFlags) *cobra.Command {
	var out output
	cmd := labVerb(c, f, "status", "Show the lab's peers and their addresses", cobra.NoArgs,
		func(_ *cobra.Command, l *lab.Lab, _ []string) error {
			s, err := l.Status()
			if err != nil {
				return err
			}
			return out.writeResult(c.Streams.Out, s, func(w io.Writer) {
				_, _ = fmt.Fprintln(w, "NAME\tADDRESS\tAPI\tPROCESSES\tDIRECTORY")
				for _, p := range s.Peers {
					_, _ = fmt.Fprintf(w, "%s\t%s\thttps://127.0.0.1:%d\t%d\t%s\n", p.Name, p.Address, p.API, p.Processes, p.Dir)
				}
			})
		})
	out.addFlag(cmd.Flags())
	return cmd
}

func newLabKubeconfig(c Config, f *labFlags) *cobra.Command {
	return labVerb(c, f, "kubeconfig", "Print the path of an administrator's kubeconfig for the lab", cobra.NoArgs,
		func(_ *cobra.Command, l *lab.Lab, _ []string) error {
			path, err := l.Kubeconfig()
			if err != nil {
				return err
			}
			_, err = fmt.Fprintln(c.Streams.Out, path)
			return err
		})
}

// chosenPart returns the cgroup of a peer's daemon, or that of all its processes.
func chosenPart(daemonOnly bool) string {
	if daemonOnly {
		return "daemon"
	}
	return ""
}

func newLabPause(c Config, f *labFlags) *cobra.Command {
	var daemonOnly bool
	cmd := labVerb(c, f, "pause PEER", "Freeze all processes of a peer, as if its machine were suspended", cobra.ExactArgs(1),
		func(cmd *cobra.Command, l *lab.Lab, args []string) error {
			return l.Pause(cmd.Context(), args[0], chosenPart(daemonOnly))
		})
	cmd.Flags().BoolVar(&daemonOnly, "daemon-only", false, "pause only the daemon; its guard replaces it after a while")
	return cmd
}

func newLabKill(c Config, f *labFlags) *cobra.Command {
	var daemonOnly bool
	cmd := labVerb(c, f, "kill PEER", "Kill all processes of a peer at once, containers included", cobra.ExactArgs(1),
		func(cmd *cobra.Command, l *lab.Lab, args []string) error {
			return l.Kill(cmd.Context(), args[0], chosenPart(daemonOnly))
		})
	cmd.Flags().BoolVar(&daemonOnly, "daemon-only", false, "kill only the daemon; its guard restarts it")
	return cmd
}

func newLabExec(c Config, f *labFlags) *cobra.Command {
	return labVerb(c, f, "exec PEER -- COMMAND...", "Run a command on a peer; skein commands act on that peer, as on a real machine", cobra.MinimumNArgs(2),
		func(cmd *cobra.Command, l *lab.Lab, args []string) error {
			argv := args[1:]
			if argv[0] == "skein" { // this one, which need not be on the PATH
				exe, err := os.Executable()
				if err != nil {
					return fmt.Errorf("find the skein binary: %w", err)
				}
				argv = append([]string{exe}, argv[1:]...)
			}
			err := l.Exec(cmd.Context(), args[0], argv, c.Streams.In, c.Streams.Out, c.Streams.ErrOut)
			if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() > 0 {
				return exitCode(exit.ExitCode()) // the command has said why
			}
			return err
		})
}

func newLabImport(c Config, f *labFlags) *cobra.Command {
	return labVerb(c, f, "import FILE...", "Import images from tar files (- reads the standard input) on all peers of the lab", cobra.MinimumNArgs(1),
		func(cmd *cobra.Command, l *lab.Lab, args []string) error {
			return c.importToLab(cmd.Context(), l, args)
		})
}

func (c Config) importToLab(ctx context.Context, l *lab.Lab, files []string) error {
	if len(files) == 0 {
		return nil
	}
	path, err := l.Kubeconfig()
	if err != nil {
		return err
	}
	cfg, err := clientcmd.BuildConfigFromFlags("", path)
	if err != nil {
		return fmt.Errorf("read kubeconfig of the lab: %w", err)
	}
	return c.importFiles(ctx, files, func(ctx context.Context, images io.Reader) ([]string, error) {
		return c.importThrough(ctx, cfg, images)
	})
}

// newLabForward makes the hidden command of the process that forwards loopback ports
// into the lab.
func newLabForward(f *labFlags) *cobra.Command {
	return &cobra.Command{
		Use: "forward", Hidden: true, Args: cobra.NoArgs, Short: "Forward loopback ports into the lab (run by the lab)",
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir := strings.TrimSpace(f.dir)
			both, ctx := errgroup.WithContext(cmd.Context())
			both.Go(func() error { return lab.Forward(ctx, dir) })
			both.Go(func() error { return serveLabCloud(ctx, dir) })
			return both.Wait()
		},
	}
}

// serveLabCloud answers as the cloud provider of a lab that has one, until ctx ends.
func serveLabCloud(ctx context.Context, dir string) error {
	l, err := lab.ListenAsCloud(ctx, dir)
	if err != nil || l == nil {
		return err
	}
	defer l.Close()
	provider, err := lab.OpenCloud(ctx, dir)
	if err != nil {
		return err
	}
	defer provider.Close()
	return rpc.Serve(ctx, l, provider)
}
