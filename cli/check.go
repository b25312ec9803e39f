//go:build linux && !clientonly

package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericclioptions"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/daemon"
	"skein.dev/skein/engine/programs"
	"skein.dev/skein/guard"
)

// finding is one line of `skein check`. Its JSON form is a promise to programs.
type finding struct {
	// Result is "pass", "warn" or "fail".
	Result  string `json:"result"`
	Message string `json:"message"`
	Remedy  string `json:"remedy,omitempty"`
}

const (
	resultPass = "pass"
	resultWarn = "warn"
	resultFail = "fail"
)

func newCheck(c Config) *cobra.Command {
	p := peerFlags{ignoresFileVIP: true}
	var out output
	var cis bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check whether this machine can run a peer, without changing anything",
		Long: "check runs the same checks as `skein up`, `join` and `start`: kernel, cgroups, ports, addresses, disk and the files that the " +
			"configuration refers to. It accepts their flags. On an existing peer it uses that peer's settings. It fails if the peer could not start, " +
			"and warns about anything that could cause problems later. Only `skein join` tests whether other machines are reachable.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := out.checkFormat(); err != nil {
				return err
			}
			if err := p.readFile(cmd.Flags()); err != nil {
				return err
			}
			idleKeys := listIdleKeys(cmd, p.file)
			err := p.config.Preview(cmd.Flags())
			if errors.Is(err, fs.ErrNotExist) {
				err = p.config.Complete()
			}
			if err != nil {
				return explainNoPeer(p.config.DataDir, err)
			}
			if !cis {
				return c.printFindings(out, append(idleKeys, checkMachine(cmd.Context(), p.config)...))
			}
			if err := p.config.CheckFiles(cmd.Context()); err != nil { // the peer would not follow them
				return err
			}
			return c.printFindings(out, checkHardening(p.config, p.file))
		},
	}
	cmd.Flags().BoolVar(&cis, "cis", false, "compare the peer's settings and files with the CIS Kubernetes Benchmark instead (docs/operate/security.md)")
	out.addFlag(cmd.Flags())
	p.addFlags(cmd.Flags())
	_ = cmd.Flags().MarkHidden("detach")
	return cmd
}

// listIdleKeys warns of the keys in the configuration file that are taken only because they are
// kubectl's flags. The token is for `skein join`.
func listIdleKeys(cmd *cobra.Command, file string) (all []finding) {
	kubectls := pflag.NewFlagSet("", pflag.ContinueOnError)
	genericclioptions.NewConfigFlags(true).AddFlags(kubectls)
	kubectls.VisitAll(func(f *pflag.Flag) {
		if f.Name != "token" && cmd.Flags().Changed(f.Name) { // on the command line it would have been refused
			all = append(all, finding{Result: resultWarn, Message: fmt.Sprintf("%s: the key %s is a kubectl option and does not apply to a peer", file, f.Name)})
		}
	})
	return all
}

func checkMachine(ctx context.Context, cfg daemon.Config) (all []finding) {
	silenceGRPC()
	_, idle := guard.Ask(ctx, cfg.StateDir, guard.Look)
	faults := listFaults(programs.Check(), cfg.Logs.Forward.Check(), cfg.CheckFiles(ctx))
	if idle != nil { // else its ports are its own, and it has passed this
		faults = append(faults, listFaults(daemon.Check(ctx, cfg))...)
	}
	for _, err := range faults {
		all = append(all, finding{resultFail, err.Error(), strings.Join(hint.Of(err), "; ")})
	}
	for _, line := range slices.Concat(daemon.Advise(ctx, cfg), daemon.AdviseDisk(cfg)) {
		all = append(all, finding{Result: resultWarn, Message: line})
	}
	switch {
	case len(faults) > 0:
		return all
	case idle == nil:
		return append(all, finding{Result: resultPass, Message: "peer " + cfg.Name + " runs"})
	}
	return append(all, finding{Result: resultPass, Message: fmt.Sprintf("this machine can be the peer %s at %s", cfg.Name, cfg.Addresses[0])})
}

// listFaults returns the errors that are not nil, those that were joined one by one.
func listFaults(errs ...error) (all []error) {
	for _, err := range errs {
		if joined, ok := err.(interface{ Unwrap() []error }); ok {
			all = append(all, listFaults(joined.Unwrap()...)...)
		} else if err != nil {
			all = append(all, err)
		}
	}
	return all
}

func checkHardening(cfg daemon.Config, configFile string) (all []finding) {
	for _, c := range daemon.CheckHardening(cfg, configFile) {
		f := finding{Result: resultPass, Message: c.Section + " " + c.Rule}
		if c.Remedy != "" {
			f.Result, f.Remedy = resultFail, c.Remedy
		}
		all = append(all, f)
	}
	return all
}

// printFindings fails if one of them does.
func (c Config) printFindings(out output, all []finding) error {
	err := out.writeResult(c.Streams.Out, all, func(w io.Writer) {
		for _, f := range all {
			_, _ = fmt.Fprintf(w, "%s\t%s\n", f.Result, c.spellCommands(f.Message))
			if f.Remedy != "" {
				_, _ = fmt.Fprintf(w, "\thint: %s\n", c.spellCommands(f.Remedy))
			}
		}
	})
	if err == nil && slices.ContainsFunc(all, func(f finding) bool { return f.Result == resultFail }) {
		return exitCode(1)
	}
	return err
}
