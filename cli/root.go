// Package cli is the command line of skein: the mesh's own verbs and all of
// kubectl's, in one tree.
//
// Its invariant: stdout is the result, stderr everything else; an error of
// ours is one line, with a hint on what to do when we know one.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	componentcli "k8s.io/component-base/cli"
	"k8s.io/component-base/logs"
	kubectl "k8s.io/kubectl/pkg/cmd"
	kubectlutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"skein.dev/skein/api/hint"
)

// Config connects the command line to its process.
type Config struct {
	Args    []string // without the program's name
	Program string   // as it was called; empty: skein
	Streams genericiooptions.IOStreams
	// Daemon runs one peer until ctx ends; main gives it, so that the
	// command line does not link against what it does not use.
	Daemon func(ctx context.Context, dataDir string) error
	// Standby answers for names in the daemon's place until ctx ends.
	Standby func(ctx context.Context, dataDir string) error
	// Version is the program's version, as `skein version` prints it.
	Version string

	ownFirst bool // this machine's peer comes before ~/.kube/config
	target   *target
}

// Kubectl runs kubectl as upstream's program would and returns its exit code.
func Kubectl(c Config) int {
	options, _ := kubectlOptions(c)
	cmd := kubectl.NewDefaultKubectlCommandWithArgs(options)
	cmd.SetArgs(c.Args)
	kubectlutil.CheckErr(componentcli.RunNoErrOutput(cmd)) // prints and exits in kubectl's own manner
	return 0
}

func kubectlOptions(c Config) (kubectl.KubectlOptions, *target) {
	flags := genericclioptions.NewConfigFlags(true).WithDiscoveryBurst(300).WithDiscoveryQPS(50).WithWarningPrinter(c.Streams)
	t := findTarget(flags, !c.ownFirst)
	t.spellCommands, t.warnings = c.spellCommands, c.Streams.ErrOut
	return kubectl.KubectlOptions{
		Arguments:   append([]string{"kubectl"}, c.Args...),
		IOStreams:   c.Streams,
		ConfigFlags: flags.WithWrapConfigFn(t.explainErrors),
	}, t
}

// Main runs the command line and returns the exit code.
func Main(ctx context.Context, c Config) int {
	c.ownFirst = true
	if len(c.Args) > 0 && c.Args[0] == "kubectl" {
		c.Args = c.Args[1:]
		return Kubectl(c)
	}
	root, ours := newRoot(c)
	root.SetArgs(c.Args)
	defer logs.FlushLogs()
	if err := refuseHelp(root, c.Args, ours); err != nil {
		c.printError(err)
		return 1
	}
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return 0
	}
	if code, ok := errors.AsType[exitCode](err); ok {
		return int(code)
	}
	if !ours(cmd) {
		kubectlutil.CheckErr(err)
		return 1
	}
	c.printError(err)
	return 1
}

// exitCode ends the program with that code. The user has been told why.
type exitCode int

func (e exitCode) Error() string { return fmt.Sprintf("exit code %d", int(e)) }

// newRoot returns the tree and a function that tells our commands from kubectl's.
func newRoot(c Config) (*cobra.Command, func(*cobra.Command) bool) {
	options, t := kubectlOptions(c)
	root := kubectl.NewKubectlCommand(options)
	c.target = t
	root.Use = "skein"
	root.Short = "skein is a Kubernetes cluster without masters"
	root.Long = "skein runs one peer of a Kubernetes cluster without masters, and includes all kubectl commands.\n\n" + startHere
	for _, theirs := range root.Commands() {
		if theirs.Name() == "version" {
			root.RemoveCommand(theirs)
		}
		if theirs.Name() == "logs" {
			addLogSearch(c, theirs)
		}
	}
	mesh := meshCommands(c)
	isOurs := map[*cobra.Command]bool{}
	for _, cmd := range mesh {
		markOurs(cmd, isOurs)
	}
	logs.AddFlags(root.PersistentFlags()) // -v and --vmodule, as kubectl has them
	prepare := root.PersistentPreRunE
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		if isOurs[cmd] {
			if err := refuseClusterFlags(cmd); err != nil {
				return err
			}
			endOnSignal(cmd)
		}
		logs.InitLogs()
		return prepare(cmd, args)
	}
	kubectlGroup := templates.CommandGroup{Message: "kubectl Commands:", Commands: root.Commands()}
	root.AddCommand(mesh...)
	for _, cmd := range mesh {
		configureCommand(cmd)
	}
	templates.ActsAsRootCommand(root, []string{"options", "help"}, append(groupCommands(mesh), kubectlGroup)...)
	isOurs[refuseUnknownTopics(root)] = true
	theirs := root.FlagErrorFunc()
	checkUsage(root)
	ourFlagError := root.FlagErrorFunc()
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if cmd == root {
			return ourFlagError(cmd, err)
		}
		return theirs(cmd, err)
	})
	root.Version = c.Version
	root.Flags().Bool("version", false, "Print the version of this binary")
	root.SetVersionTemplate(versionLine(c) + "\n")
	root.SilenceErrors, root.SilenceUsage = true, true
	root.SetOut(c.Streams.Out)
	root.SetErr(c.Streams.ErrOut)
	root.SetIn(c.Streams.In)
	return root, func(cmd *cobra.Command) bool { return isOurs[cmd] || cmd == root }
}

// endOnSignal ends cmd's context at the first interrupt. Only our commands get
// this: kubectl's handle signals by themselves or die of them, as users expect.
func endOnSignal(cmd *cobra.Command) {
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
	cmd.SetContext(ctx)
	context.AfterFunc(ctx, stop) // a second signal kills
}

func markOurs(cmd *cobra.Command, set map[*cobra.Command]bool) {
	set[cmd] = true
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	for _, sub := range cmd.Commands() {
		markOurs(sub, set)
	}
}

// meshCommands returns the verbs of our own.
func meshCommands(c Config) []*cobra.Command {
	return []*cobra.Command{
		onMachine(newUp(c)), onMachine(newJoin(c)), onMachine(newStart(c)), onMachine(newDaemon(c)), onMachine(newStandby(c)), onMachine(newService(c)), onMachine(newCheck(c)),
		onMachine(newStop(c)), onMachine(newPromote(c)), onMachine(newDemote(c)), onMachine(newWitness(c)), onMachine(newLeave(c)), newRemove(c), newRecover(c), onMachine(newReset(c)), newUpgrade(c),
		newStatus(c), newUI(c), newSnapshot(c), newKubeconfig(c), newToken(c), newCA(c), newAccountKey(c), newSealKey(c), newSetting(c), newMonitoring(c), newLink(c), newImage(c), onMachine(newLab(c)), onMachine(newVersion(c)), onMachine(newManual(c)),
	}
}

// printError writes err as one line, and one more for each hint in its chain.
func (c Config) printError(err error) {
	w := c.Streams.ErrOut
	line := strings.ReplaceAll(strings.TrimSpace(err.Error()), "\n", "; ")
	_, _ = fmt.Fprintf(w, "skein: %s\n", escapeControls(c.spellCommands(line)))
	hints := hint.Of(err)
	if file, ok := errors.AsType[*fs.PathError](err); ok && errors.Is(file, fs.ErrPermission) && len(hints) == 0 {
		hints = []string{"run it with sudo"}
	}
	for _, text := range hints {
		_, _ = fmt.Fprintf(w, "hint: %s\n", escapeControls(c.spellCommands(text)))
	}
}

// stepPrinter returns a function that prints a line to stderr.
func (c Config) stepPrinter() func(string) {
	return func(line string) { _, _ = fmt.Fprintln(c.Streams.ErrOut, escapeText(c.spellCommands(line))) }
}
