//go:build linux && !clientonly

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/klog/v2" //nolint:depguard // to silence it

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/daemon"
	"skein.dev/skein/engine/programs"
	"skein.dev/skein/lab"
)

// peerFlags holds the flags of up, join and start.
type peerFlags struct {
	config daemon.Config
	file   string
	detach bool
	// ignoresFileVIP lets only the command line name a virtual address: the file's is for `skein up`.
	ignoresFileVIP bool
}

func (p *peerFlags) addFlags(fs *pflag.FlagSet) {
	p.config = daemon.DefaultConfig()
	p.config.AddFlags(fs)
	fs.StringVar(&p.file, "config", findConfigFile(), "YAML file whose keys are these flags, read if it exists")
	fs.BoolVar(&p.detach, "detach", false, "return when the peer is Ready; otherwise stay in the foreground")
}

// readFile sets the flags that the configuration file names and the command
// line does not.
func (p *peerFlags) readFile(fs *pflag.FlagSet) error {
	if !fs.Changed("v") { // upstream's readers of files log what our warnings say better
		klog.SetSlogLogger(slog.New(slog.DiscardHandler))
	}
	if p.file == "" {
		return nil
	}
	if vip := fs.Lookup(setting.VIP); p.ignoresFileVIP && !vip.Changed {
		vip.Changed = true // so that the file does not set it
		defer func() { vip.Changed = false }()
	}
	err := daemon.LoadFile(p.file, fs)
	if errors.Is(err, os.ErrNotExist) && !fs.Changed("config") {
		return nil
	}
	return err
}

// completeConfig reads the configuration file and fills in what is left.
func (p *peerFlags) completeConfig(ctx context.Context, fs *pflag.FlagSet) error {
	if err := p.readFile(fs); err != nil {
		return err
	}
	if err := p.config.Complete(); err != nil {
		return err
	}
	if err := p.config.Logs.Forward.Check(); err != nil {
		return err
	}
	if err := p.config.CheckFiles(ctx); err != nil {
		return err
	}
	return programs.Check() // before the machine joins a cluster in which it could not run
}

// checkForwarding fails only for a receiver of logs that is among the given flags. Else it warns: a
// peer must start at boot though a file of the forwarder is gone, which tries again by itself.
func (c Config) checkForwarding(p *peerFlags, given []string) error {
	err := p.config.Logs.Forward.Check()
	if err == nil || slices.ContainsFunc(given, func(flag string) bool { return strings.HasPrefix(flag, "--logs-forward") }) {
		return err
	}
	c.stepPrinter()(fmt.Sprintf("warning: logs are not forwarded: %v", err))
	return nil
}

// peerFlag names where other peers are. A new cluster has none.
const peerFlag = "peer"

func newUp(c Config) *cobra.Command {
	var p peerFlags
	cmd := &cobra.Command{
		Use:   "up",
		Short: "Create a new cluster with this machine as its first peer",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed(peerFlag) { // a configuration file may name peers: it can be that of all machines
				at := cmd.Flags().Lookup(peerFlag).Value
				return hint.Add(fmt.Errorf("--%s %s: `skein up` creates a new cluster, which has no other peers yet", peerFlag, at),
					fmt.Sprintf("`skein join %s` makes this machine a peer of the cluster there", at))
			}
			err := p.completeConfig(cmd.Context(), cmd.Flags())
			if server := cmd.Flags().Lookup("server"); server != nil && server.Changed { // kubectl's flag, and k3s's key for joining
				return hint.Add(fmt.Errorf("%s names a server, but `skein up` would make a new, separate cluster", p.file),
					"`skein join ADDRESS --token-file FILE` joins a Skein cluster; to create a new one, remove the key")
			}
			if err != nil {
				return err
			}
			found, err := daemon.NoteFound(p.config)
			if err != nil {
				return err
			}
			if err := daemon.Create(cmd.Context(), p.config, time.Now()); err != nil {
				return err
			}
			l := &launch{Config: c, peer: p.config, detach: p.detach, found: found}
			return l.run(cmd.Context())
		},
	}
	p.addFlags(cmd.Flags())
	_ = cmd.Flags().MarkHidden(peerFlag)
	return cmd
}

func newJoin(c Config) *cobra.Command {
	var p peerFlags
	var given joinToken
	cmd := &cobra.Command{
		Use:   "join ADDRESS --token-file FILE",
		Short: "Add this machine to the cluster of the peer at ADDRESS",
		Long: "join makes this machine a full peer: it gets a copy of the cluster's state and all its keys. It becomes a worker, which runs pods and gets neither, " +
			"if the token was created with --worker or the cluster has enough full peers (skein setting list). " +
			"The token comes from `skein token create` on a peer. An interrupted join can be repeated with the same token.",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, name := range daemon.FirstPeerOnly() {
				if cmd.Flags().Changed(name) {
					return hint.Add(fmt.Errorf("--%s: the cluster already has one, set on its first peer", name), "leave it out: the new peer gets it from the cluster")
				}
			}
			if err := p.completeConfig(cmd.Context(), cmd.Flags()); err != nil {
				return err
			}
			p.config.NoteShared(cmd.Flags())
			token, err := given.readToken(c.Streams.In)
			if err != nil {
				return err
			}
			if err := c.makeRoom(cmd.Context(), p.config.DataDir); err != nil {
				return err
			}
			in := daemon.Invitation{Address: args[0], Token: token, Say: func(line string) { _, _ = fmt.Fprintln(c.Streams.ErrOut, "warning: "+escapeText(line)) }}
			if err := c.showWait(cmd.Context(), "join "+args[0], func(ctx context.Context) error { return daemon.Join(ctx, p.config, in, time.Now()) }); err != nil {
				return err
			}
			joined, err := daemon.FindPeer(p.config.DataDir) // with what the mesh says
			if err != nil {
				return err
			}
			l := &launch{Config: c, peer: joined, detach: p.detach}
			return l.run(cmd.Context())
		},
	}
	p.addFlags(cmd.Flags())
	given.addFlags(cmd.Flags())
	for _, name := range daemon.FirstPeerOnly() {
		_ = cmd.Flags().MarkHidden(name) // they are there: the configuration file of all machines may have them
	}
	return cmd
}

// ownPeerFlags holds the flag that finds this machine's peer, for the verbs that act on
// one that exists.
type ownPeerFlags struct{ dataDir string }

func (p *ownPeerFlags) addFlag(fs *pflag.FlagSet) {
	fs.StringVar(&p.dataDir, "data-dir", "", "directory of the peer's data (default: what "+daemon.DefaultConfigFile+" says, or "+daemon.DefaultConfig().DataDir+")")
}

// loadPeer returns the settings the peer was made with, as far as they can be read.
func (p *ownPeerFlags) loadPeer() (daemon.Config, error) {
	c, err := daemon.FindPeer(p.findDataDir())
	return c, explainNoPeer(p.findDataDir(), err)
}

func (p *ownPeerFlags) findDataDir() string {
	return cmp.Or(p.dataDir, daemon.FindDataDir(findConfigFile()), daemon.DefaultConfig().DataDir)
}

// findConfigFile returns the path of this machine's configuration file: on a lab's peer its own.
func findConfigFile() string { return cmp.Or(os.Getenv(lab.ConfigEnv), daemon.DefaultConfigFile) }

// explainNoPeer says what to do where there is no peer, or none that this user may see.
func explainNoPeer(dataDir string, err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return hint.Add(fmt.Errorf("data directory %s: it holds no peer", dataDir), "`skein up` creates a cluster, `skein join` joins one")
	case errors.Is(err, fs.ErrPermission):
		return hint.Add(err, "run it with sudo")
	}
	return err
}

// showPresent makes the settings that the peer has now the defaults that help
// shows, and returns the words before each.
func (p *peerFlags) showPresent(flags *pflag.FlagSet) string {
	at := ownPeerFlags{}
	if flags.Changed("data-dir") {
		at.dataDir = p.config.DataDir
	}
	kept, err := at.loadPeer()
	if err != nil {
		return "a new peer has"
	}
	p.config = kept
	_ = p.readFile(flags) // start says what is wrong with it
	flags.VisitAll(func(f *pflag.Flag) { f.DefValue = f.Value.String() })
	return "now"
}

func newStart(c Config) *cobra.Command {
	p := peerFlags{ignoresFileVIP: true}
	cmd := &cobra.Command{
		Use:   "start",
		Short: "Start this machine's peer again",
		Long: "start starts the peer with its saved settings. Flags given here change those settings and are " +
			"saved for later starts. The addresses of this machine and of all others may have changed: on the same local " +
			"network peers find each other again. If broadcasts are blocked, use --peer to name a reachable peer.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			given := listSettings(cmd.Flags()) // before those that are kept are read
			if err := p.readFile(cmd.Flags()); err != nil {
				return err
			}
			if err := c.resumeSettings(cmd, &p, given); err != nil {
				return err
			}
			if runs, err := c.checkRunning(cmd.Context(), &p, given); runs || err != nil {
				return err
			}
			l, err := c.prepareStart(cmd.Context(), &p)
			if err != nil {
				return err
			}
			return l.run(cmd.Context())
		},
	}
	p.addFlags(cmd.Flags())
	for _, name := range daemon.FixedFlags() {
		_ = cmd.Flags().MarkHidden(name)
	}
	cmd.Annotations = map[string]string{ownHelp: ""}
	cmd.SetHelpFunc(func(cmd *cobra.Command, _ []string) { writeHelp(cmd, p.showPresent(cmd.Flags())) })
	return cmd
}

// resumeSettings adds the settings that the peer has kept to those of cmd, and checks their files.
func (c Config) resumeSettings(cmd *cobra.Command, p *peerFlags, given []string) error {
	if err := p.config.Resume(cmd.Flags()); err != nil {
		return explainNoPeer(p.config.DataDir, err)
	}
	if err := p.config.CheckFiles(cmd.Context()); err != nil {
		return err
	}
	return c.checkForwarding(p, given)
}

// prepareStart checks the machine, and keeps the settings for later starts.
func (c Config) prepareStart(ctx context.Context, p *peerFlags) (*launch, error) {
	if err := daemon.Check(ctx, p.config); err != nil {
		return nil, err
	}
	return &launch{Config: c, peer: p.config, detach: p.detach}, p.config.Save()
}

func newDaemon(c Config) *cobra.Command {
	var at ownPeerFlags
	cmd := &cobra.Command{
		Use:    "daemon",
		Short:  "Run the peer's daemon (run by the guard)",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			err := c.Daemon(cmd.Context(), at.findDataDir())
			if err == nil {
				return nil
			}
			// One line, the last of the log: the guard repeats it.
			c.printError(errors.New(strings.Join(append([]string{err.Error()}, hint.Of(err)...), "; ")))
			return exitCode(daemon.ExitCode(err))
		},
	}
	at.addFlag(cmd.Flags())
	return cmd
}

func newStandby(c Config) *cobra.Command {
	var at ownPeerFlags
	cmd := &cobra.Command{
		Use:    "standby",
		Short:  "Serve cluster DNS while the daemon is down (run by the guard)",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE:   func(cmd *cobra.Command, _ []string) error { return c.Standby(cmd.Context(), at.findDataDir()) },
	}
	at.addFlag(cmd.Flags())
	return cmd
}
