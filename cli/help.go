package cli

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/kubectl/pkg/util/term"
)

// helpWidth is the width of the flags' help where there is no terminal.
const helpWidth = 100

// ownHelp marks a command that has a help function of its own.
const ownHelp = "skein_own_help"

// printHelp tells how one of our commands is used, its flags in their groups.
func printHelp(cmd *cobra.Command, _ []string) { writeHelp(cmd, "default") }

// writeHelp prints the help of cmd, with the words of present before each default
// value.
func writeHelp(cmd *cobra.Command, present string) {
	about := cmd.Long
	if about == "" {
		about = cmd.Short
	}
	w := term.NewResponsiveWriter(cmd.OutOrStdout())
	_, _ = fmt.Fprintln(w, about)
	if cmd.HasAvailableSubCommands() {
		_, _ = fmt.Fprintf(w, "\nUsage:\n  %s COMMAND\n\nCommands:\n", cmd.CommandPath())
		printCommands(w, cmd.Commands())
	} else {
		_, _ = fmt.Fprintf(w, "\nUsage:\n  %s\n", usageLine(cmd))
	}
	if cmd.HasExample() {
		_, _ = fmt.Fprintf(w, "\nExamples:\n%s\n", cmd.Example)
	}
	for _, g := range groupFlags(cmd.LocalFlags()) {
		usages := regexp.MustCompile(`\(default(\s)`).ReplaceAllString(g.flags.FlagUsagesWrapped(flagWidth()), "("+present+"$1")
		_, _ = fmt.Fprintf(w, "\n%s:\n%s", g.title, usages)
	}
	if cmd.HasAvailableSubCommands() {
		_, _ = fmt.Fprintf(w, "\nUse \"%s COMMAND --help\" for more information about a command.", cmd.CommandPath())
	}
	_, _ = fmt.Fprintf(w, "\n\"%s options\" lists the flags common to all commands.\n", cmd.Root().Name())
}

// usageLine returns the command line of cmd with its arguments.
func usageLine(cmd *cobra.Command) string {
	line := cmd.Parent().CommandPath() + " " + cmd.Use
	if len(groupFlags(cmd.LocalFlags())) > 0 {
		line += " [flags]"
	}
	return line
}

func printCommands(w io.Writer, all []*cobra.Command) {
	tw := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	for _, c := range all {
		if c.IsAvailableCommand() {
			_, _ = fmt.Fprintf(tw, "  %s\t%s\n", c.Name(), c.Short)
		}
	}
	_ = tw.Flush() // as all errors of writing help
}

// flagWidth returns the terminal's width.
func flagWidth() int {
	if limit, err := term.GetWordWrapperLimit(); err == nil {
		return int(limit)
	}
	return helpWidth
}

// flagGroup holds the flags that help lists under one title.
type flagGroup struct {
	title string
	flags *pflag.FlagSet
}

// groupFlags sorts flags into their groups, first those that are in none. The
// groups, and the flags of each, are in the order of their declaration.
func groupFlags(all *pflag.FlagSet) []flagGroup {
	groups := []flagGroup{newFlagGroup("Flags")}
	all.VisitAll(func(f *pflag.Flag) {
		if f.Hidden || f.Name == "help" {
			return
		}
		title := groups[0].title
		if given := f.Annotations[flagGroupAnnotation]; len(given) > 0 {
			title = given[0]
		}
		i := slices.IndexFunc(groups, func(g flagGroup) bool { return g.title == title })
		if i < 0 {
			i, groups = len(groups), append(groups, newFlagGroup(title))
		}
		groups[i].flags.AddFlag(f)
	})
	return slices.DeleteFunc(groups, func(g flagGroup) bool { return !g.flags.HasFlags() })
}

func newFlagGroup(title string) flagGroup {
	fs := pflag.NewFlagSet(title, pflag.ContinueOnError)
	fs.SortFlags = false
	return flagGroup{title, fs}
}

// configureCommand sets help, examples and usage errors of one of our commands and of
// those below it.
func configureCommand(cmd *cobra.Command) {
	cmd.Flags().SortFlags, cmd.PersistentFlags().SortFlags = false, false
	_, path, _ := strings.Cut(cmd.CommandPath(), " ")
	cmd.SuggestFor = listOtherNames()[path]
	if cmd.Example == "" {
		cmd.Example = listExamples()[path]
	}
	if _, ok := cmd.Annotations[ownHelp]; !ok {
		cmd.SetHelpFunc(printHelp)
	}
	checkUsage(cmd)
	for _, sub := range cmd.Commands() {
		configureCommand(sub)
	}
}
