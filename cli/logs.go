package cli

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/internal/timeflag"
)

const searchExamples = `

  # Search the logs that the cluster keeps, those of deleted pods and dead machines too
  skein logs --search 'timeout "order 17"' -n shop -l app=web --since 2h

  # The last lines of some pods; the events of all namespaces
  skein logs --search '' 'web-*' --tail 20
  skein logs --search 'Warning' -A --source event -o json`

// logSearch has the flags that `skein logs` has beyond kubectl's.
type logSearch struct {
	flags                      *pflag.FlagSet
	words, until, source, node string
	allNamespaces              bool
	out                        output
}

// addLogSearch gives kubectl's command logs the flag --search. Without it the command is kubectl's.
func addLogSearch(c Config, cmd *cobra.Command) {
	s := &logSearch{flags: pflag.NewFlagSet("search", pflag.ContinueOnError)}
	s.flags.StringVar(&s.words, "search", "", `Search the logs that the cluster keeps for lines with all of these words, in any case; "a phrase", begin*, *end. Empty: all lines.`)
	s.flags.BoolVarP(&s.allNamespaces, "all-namespaces", "A", false, "With --search: in all namespaces that you may read.")
	s.flags.StringVar(&s.until, "until", "", "With --search: only lines before a date or a time like '2026-12-24 18:00', or older than a duration like 5m or 2d.")
	s.flags.StringVar(&s.source, "source", string(logsearch.Container), "With --search: container, event, audit or all.")
	s.flags.StringVar(&s.node, "node", "", "With --search: only lines of this machine.")
	s.flags.StringVarP(&s.out.format, "output", "o", "", "With --search: json or yaml.")
	cmd.Flags().AddFlagSet(s.flags)
	timeflag.AllowDays(cmd.Flags())
	timeflag.AllowDates(cmd.Flags().Lookup("since-time"))
	cmd.Example += searchExamples
	theirs := cmd.Run
	cmd.Run, cmd.RunE = nil, func(cmd *cobra.Command, args []string) error {
		err := s.checkFlags(cmd)
		if err == nil && !s.flags.Changed("search") {
			theirs(cmd, args)
			return nil
		}
		if err == nil {
			err = s.searchLogs(c, cmd, args)
		}
		if err != nil {
			c.printError(err)
			return exitCode(1)
		}
		return nil
	}
}

// checkFlags refuses ours without --search, and with it those of kubectl that it would ignore.
func (s *logSearch) checkFlags(cmd *cobra.Command) (err error) {
	obeyed := []string{"container", "selector", "since", "since-time", "tail", "timestamps", "prefix", "all-containers", "all-pods"}
	cmd.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
		switch isOurs, searches := s.flags.Lookup(f.Name) != nil, s.flags.Changed("search"); {
		case f.Changed && isOurs && !searches:
			err = hint.Add(fmt.Errorf("--%s needs --search", f.Name), "--search '' matches all lines")
		case f.Changed && !isOurs && searches && !slices.Contains(obeyed, f.Name):
			err = fmt.Errorf("--%s cannot be used with --search", f.Name)
		}
	})
	return cmp.Or(err, s.out.checkFormat())
}

func (s *logSearch) searchLogs(c Config, cmd *cobra.Command, args []string) error {
	params, err := s.listParameters(cmd.Flags(), args, time.Now())
	if err != nil {
		return err
	}
	if _, err := c.clientConfig(); err != nil { // it says better what is missing
		return err
	}
	if !s.allNamespaces && s.source != string(logsearch.Audit) {
		if params["namespace"], _, err = c.target.flags.ToRawKubeConfigLoader().Namespace(); err != nil {
			return fmt.Errorf("kubeconfig: %w", err)
		}
	}
	var result logsearch.Result
	if err := c.askMesh(cmd.Context(), meshRequest{verb: "GET", path: logsearch.Path, query: params, what: "search logs"}, &result); err != nil {
		return err
	}
	if err := s.writeResult(c, cmd.Flags(), result); err != nil {
		return err
	}
	if len(result.Lines) == 0 && s.out.format == "" {
		where := ""
		if params["namespace"] != "" {
			where = " in the namespace " + params["namespace"] + "; -A searches all"
		}
		c.stepPrinter()("no line matches" + where)
	}
	if len(result.Missing) > 0 {
		_, _ = fmt.Fprintf(c.Streams.ErrOut, "warning: incomplete results from %s: lines from the last minute and unreplicated lines may be missing\n",
			escapeControls(strings.Join(result.Missing, ", ")))
	}
	if tail, _ := cmd.Flags().GetInt64("tail"); result.More && len(result.Lines) > 0 && int64(len(result.Lines)) != tail {
		_, _ = fmt.Fprintf(c.Streams.ErrOut, "older lines match, too: --until %s\n", result.Lines[0].Time.Format(time.RFC3339Nano))
	}
	return nil
}

// listParameters returns those of logsearch.Path, but the namespace.
func (s *logSearch) listParameters(flags *pflag.FlagSet, args []string, now time.Time) (map[string]string, error) {
	read := func(name string) string { return flags.Lookup(name).Value.String() }
	args = append(slices.Clone(args), "", "")
	params := map[string]string{
		"words": s.words, "node": s.node, "selector": read("selector"), "since": read("since-time"), "until": s.until,
		"pod": args[0], "container": cmp.Or(read("container"), args[1]),
	}
	if kind, name, ok := strings.Cut(args[0], "/"); ok && slices.Contains([]string{"po", "pod", "pods"}, kind) {
		params["pod"] = name
	} else if ok {
		return nil, hint.Add(fmt.Errorf("%s: a search takes the name of a pod", args[0]), "'"+name+"-*' matches all pods with that prefix; -l selects by labels")
	}
	if len(args) > 4 {
		return nil, errors.New("usage: skein logs --search WORDS [POD [CONTAINER]]")
	}
	if s.source != "all" {
		params["source"] = s.source
	}
	if ago, _ := flags.GetDuration("since"); ago != 0 && params["since"] != "" {
		return nil, errors.New("--since cannot be used with --since-time")
	} else if ago != 0 {
		params["since"] = now.Add(-ago).Format(time.RFC3339Nano)
	}
	if ago, err := timeflag.ParseDuration(s.until); err == nil {
		params["until"] = now.Add(-ago).Format(time.RFC3339Nano)
	} else if at, err := timeflag.ParseTime(s.until, now); err == nil {
		params["until"] = at.Format(time.RFC3339Nano)
	} else if s.until != "" {
		return nil, fmt.Errorf("--until: %w, or a duration such as 1h30m or 2d", err)
	}
	if tail, _ := flags.GetInt64("tail"); tail >= 0 {
		params["limit"] = strconv.FormatInt(tail, 10)
	} else if flags.Changed("tail") {
		params["limit"] = strconv.Itoa(logsearch.MaxLimit)
	}
	return params, nil
}

// writeResult prints each line after its time and writer, unless --timestamps or --prefix are false.
func (s *logSearch) writeResult(c Config, flags *pflag.FlagSet, result logsearch.Result) error {
	if s.out.format != "" {
		var encoded strings.Builder
		if err := s.out.writeResult(&encoded, result, nil); err != nil {
			return err
		}
		_, err := fmt.Fprint(c.Streams.Out, escapeText(encoded.String())) // YAML lets the controls of direction pass
		return err
	}
	w := bufio.NewWriter(c.Streams.Out) // it keeps the first error for Flush
	isOn := func(name string) bool { return !flags.Changed(name) || flags.Lookup(name).Value.String() == "true" }
	for _, l := range result.Lines {
		var fields []string
		if isOn("timestamps") {
			fields = append(fields, l.Time.Format("2006-01-02T15:04:05.000Z07:00"))
		}
		if isOn("prefix") {
			fields = append(fields, nameWriter(l))
		}
		_, _ = fmt.Fprintln(w, escapeControls(strings.Join(append(fields, l.Text), " ")))
	}
	return w.Flush()
}

func nameWriter(l logsearch.Line) string {
	switch {
	case l.Source == logsearch.Audit:
		return "[audit " + l.Node + "]"
	case l.Source == logsearch.Event:
		return "[event " + l.Namespace + "]"
	case l.Stream != "stdout" && l.Stream != "stderr":
		return fmt.Sprintf("[%s about %s/%s/%s]", l.Stream, l.Namespace, l.Pod, l.Container)
	}
	return fmt.Sprintf("[%s/%s/%s]", l.Namespace, l.Pod, l.Container)
}
