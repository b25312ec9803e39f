//go:build linux && !clientonly

package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"skein.dev/skein/daemon"
)

// newManual makes the hidden command that writes the man page and docs/reference/cli.md.
func newManual(c Config) *cobra.Command {
	return &cobra.Command{
		Use: "manual man|markdown", Short: "Print the reference for Skein's own commands and their flags", Hidden: true,
		Args: cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs), ValidArgs: []string{"man", "markdown"},
		RunE: func(cmd *cobra.Command, args []string) error {
			var page pageWriter = markdownPage{c.Streams.Out}
			if args[0] == "man" {
				page = manPage{c.Streams.Out}
			}
			writeManual(page, cmd.Root(), meshCommands(c))
			return nil
		},
	}
}

// pageWriter is a markup language.
type pageWriter interface {
	writeHead()
	writeSection(title string)
	writeEntry(title, text, example string)
	writeFlags(all []*pflag.Flag)
}

// writeManual writes those commands of root that have the name of one of ours, and once the flags of a peer.
func writeManual(page pageWriter, root *cobra.Command, ours []*cobra.Command) {
	page.writeHead()
	page.writeSection("Commands")
	var writeCommand func(*cobra.Command)
	writeCommand = func(cmd *cobra.Command) {
		if cmd.Hidden {
			return
		}
		own := slices.DeleteFunc(listFlags(cmd.LocalFlags()), func(f *pflag.Flag) bool { return f.Annotations[daemon.FlagGroup] != nil })
		page.writeEntry(cmd.Parent().CommandPath()+" "+cmd.Use, cmp.Or(cmd.Long, cmd.Short+"."), cmd.Example)
		page.writeFlags(own)
		for _, sub := range cmd.Commands() {
			writeCommand(sub)
		}
	}
	for _, cmd := range ours {
		if found, _, err := root.Find([]string{cmd.Name()}); err == nil {
			writeCommand(found)
		}
	}
	page.writeSection("Flags of a peer")
	peer := newFlagGroup("").flags
	new(daemon.DefaultConfig()).AddFlags(peer)
	for _, g := range groupFlags(peer) {
		page.writeEntry(g.title, "", "")
		page.writeFlags(listFlags(g.flags))
	}
}

func listFlags(set *pflag.FlagSet) (all []*pflag.Flag) {
	set.VisitAll(func(f *pflag.Flag) {
		if !f.Hidden && f.Name != "help" {
			all = append(all, f)
		}
	})
	return all
}

// describeFlag returns what a flag does, and its default unless that is nothing.
func describeFlag(f *pflag.Flag) string {
	if slices.Contains([]string{"", "false", "0", "0s", "[]"}, f.DefValue) {
		return f.Usage
	}
	return f.Usage + " (default " + f.DefValue + ")"
}

const manualIntroduction = "skein runs one peer of a Kubernetes cluster without masters. Besides the commands below it has all kubectl commands. " +
	"The flags of a peer are those of up, join, start and check, and the keys of " + daemon.DefaultConfigFile + "."

type markdownPage struct{ w io.Writer }

func (p markdownPage) writeHead() {
	_, _ = fmt.Fprintf(p.w, "# Reference\n\n<!-- written by `skein manual markdown`; `make generate` -->\n\n%s\n", manualIntroduction)
}

func (p markdownPage) writeSection(title string) { _, _ = fmt.Fprintf(p.w, "\n## %s\n", title) }

func (p markdownPage) writeEntry(title, text, example string) {
	_, _ = fmt.Fprintf(p.w, "\n### %s\n", title)
	if text != "" {
		_, _ = fmt.Fprintf(p.w, "\n%s\n", text)
	}
	if example != "" {
		_, _ = fmt.Fprintf(p.w, "\n  %s\n", strings.ReplaceAll(example, "\n", "\n  "))
	}
}

func (p markdownPage) writeFlags(all []*pflag.Flag) {
	if len(all) > 0 {
		_, _ = fmt.Fprint(p.w, "\n| flag | |\n|---|---|\n")
	}
	for _, f := range all {
		_, _ = fmt.Fprintf(p.w, "| `--%s` | %s |\n", f.Name, strings.NewReplacer("|", `\|`, "\n", " ", "<", "&lt;", "*", `\*`).Replace(describeFlag(f)))
	}
}

type manPage struct{ w io.Writer }

// escapeRoff keeps text from being taken for requests, and its hyphens and quotes from being typeset.
func escapeRoff(text string) string {
	return `\&` + strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "\n", "\n\\&").Replace(text)
}

func (p manPage) writeHead() {
	_, _ = fmt.Fprintf(p.w, ".TH SKEIN 1\n.SH NAME\nskein \\- a Kubernetes cluster without masters\n.SH SYNOPSIS\n.B skein\n.I command\n[flags]\n.SH DESCRIPTION\n%s\n", escapeRoff(manualIntroduction))
}

func (p manPage) writeSection(title string) {
	_, _ = fmt.Fprintf(p.w, ".SH %s\n", strings.ToUpper(title))
}

func (p manPage) writeEntry(title, text, example string) {
	_, _ = fmt.Fprintf(p.w, ".SS %s\n%s\n", escapeRoff(title), escapeRoff(text))
	if example != "" {
		_, _ = fmt.Fprintf(p.w, ".PP\n.EX\n%s\n.EE\n", escapeRoff(example))
	}
}

func (p manPage) writeFlags(all []*pflag.Flag) {
	for _, f := range all {
		_, _ = fmt.Fprintf(p.w, ".TP\n.B %s\n%s\n", escapeRoff("--"+f.Name), escapeRoff(describeFlag(f)))
	}
}
