package cli

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"skein.dev/skein/api/hint"
)

// listHabits returns aliases that users of k3s, Docker and kubectl will try.
func listHabits() map[string][]string {
	return map[string][]string{"list": {"ls"}, "revoke": {"delete", "rm"}, "drop": {"delete", "rm"}}
}

// listOtherNames returns what k3s, kubeadm, Docker and others call our commands, by
// command path without "skein". They are suggested, not taken: what they do differs.
func listOtherNames() map[string][]string {
	return map[string][]string{
		"up":           {"init", "server"},
		"join":         {"agent"},
		"start":        {"restart"},
		"stop":         {"down", "halt", "shutdown"},
		"reset":        {"uninstall", "destroy", "killall"},
		"status":       {"ps", "ls", "node", "nodes", "peers", "members", "info", "health"},
		"snapshot":     {"backup", "restore"},
		"image":        {"images", "load", "import", "pull", "ctr", "crictl"},
		"image import": {"load"},
		"token create": {"new", "add", "generate"},
		"lab up":       {"create"},
		"lab down":     {"delete", "destroy"},
	}
}

// explainFlag replaces the words of Go's own parser in the error of a flag.
func explainFlag(err error) error {
	bad, ok := errors.AsType[*strconv.NumError](err)
	if !ok || !errors.Is(bad, strconv.ErrSyntax) {
		return err
	}
	want := "want a number"
	if bad.Func == "ParseBool" {
		want = "want true or false"
	}
	return errors.New(strings.Replace(err.Error(), bad.Error(), want, 1))
}

// checkUsage makes cmd report wrong flags and arguments in one line with a hint. A
// group of commands fails for one that it does not have: a script must not believe that
// something was done.
func checkUsage(cmd *cobra.Command) {
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return hint.Add(explainFlag(err), fmt.Sprintf("`%s --help` lists the flags", cmd.CommandPath()))
	})
	if cmd.HasSubCommands() {
		cmd.Args, cmd.RunE = cobra.ArbitraryArgs, refuseCommand
		return
	}
	if cmd.HasParent() && cmd.Parent().HasParent() {
		for _, name := range listHabits()[cmd.Name()] {
			if !slices.Contains(cmd.Aliases, name) {
				cmd.Aliases = append(cmd.Aliases, name)
			}
		}
	}
	if check := cmd.Args; check != nil {
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			if check(cmd, args) == nil {
				return nil
			}
			return wrongArguments(cmd, args, check)
		}
	}
}

// refuseCommand is run for a group of commands when none of them was called: it prints
// the help, or suggests the command that was probably meant.
func refuseCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		if err := cmd.Help(); err != nil || !cmd.HasParent() {
			return err
		}
		return exitCode(1) // as kubectl's groups: nothing was done
	}
	err := fmt.Errorf("unknown command %q for %q", args[0], cmd.CommandPath())
	for _, sub := range cmd.Commands() {
		if slices.Contains(sub.SuggestFor, args[0]) {
			return hint.Add(err, fmt.Sprintf("did you mean `%s`?", sub.CommandPath()))
		}
	}
	cmd.SuggestionsMinimumDistance = 2
	if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
		likest := slices.MaxFunc(near, func(a, b string) int { return countShared(a, args[0]) - countShared(b, args[0]) })
		return hint.Add(err, fmt.Sprintf("did you mean `%s %s`?", cmd.CommandPath(), likest))
	}
	return hint.Add(err, fmt.Sprintf("`%s --help` lists the commands", cmd.CommandPath()))
}

// refuseUnknownTopics makes `skein help` fail for a command that does not exist, and
// returns the help command.
func refuseUnknownTopics(root *cobra.Command) *cobra.Command {
	root.InitDefaultHelpCmd()
	all := root.Commands()
	help := all[slices.IndexFunc(all, func(c *cobra.Command) bool { return c.Name() == "help" })]
	show := help.Run
	help.Run, help.RunE = nil, func(cmd *cobra.Command, args []string) error {
		topic, rest, err := root.Find(args)
		if err != nil {
			return err
		}
		if topic.HasSubCommands() && len(rest) > 0 {
			return refuseCommand(topic, rest)
		}
		show(cmd, args)
		return nil
	}
	return help
}

// refuseHelp fails if args ask for the help of a command that one of our groups does
// not have: cobra would print the help of the group and exit with 0.
func refuseHelp(root *cobra.Command, args []string, ours func(*cobra.Command) bool) error {
	group, rest, err := root.Find(args)
	if err != nil || !ours(group) || !group.HasSubCommands() {
		return nil //nolint:nilerr // running it tells
	}
	group.InitDefaultHelpFlag()
	if group.ParseFlags(rest) != nil {
		return nil //nolint:nilerr // likewise
	}
	if wanted, err := group.Flags().GetBool("help"); err != nil || !wanted || group.Flags().NArg() == 0 {
		return nil //nolint:nilerr // there is such a flag
	}
	return refuseCommand(group, group.Flags().Args())
}

// countShared returns the length of the common beginning of a and b: people mistype the
// end.
func countShared(a, b string) int {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// wrongArguments returns the usage error of cmd, with the first argument that is too
// much.
func wrongArguments(cmd *cobra.Command, args []string, check cobra.PositionalArgs) error {
	usage, examples := "usage: "+usageLine(cmd), "`"+cmd.CommandPath()+" --help` shows the usage"
	for n, last := range slices.Backward(args) {
		if check(cmd, args[:n]) == nil {
			return hint.Add(fmt.Errorf("unexpected argument %q: %s", last, usage), examples)
		}
	}
	return hint.Add(errors.New(usage), examples)
}
