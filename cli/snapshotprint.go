package cli

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/backup/fields"
	"skein.dev/skein/backup/undo"
)

// printEscaped prints one line that has users' text in it. That text must not be able to redraw
// the plan which an administrator is about to confirm.
func printEscaped(w io.Writer, format string, args ...any) {
	_, _ = fmt.Fprintln(w, escapeControls(fmt.Sprintf(format, args...)))
}

// escapeError returns an error, with its hints, that a terminal shows as text.
func escapeError(err error) error {
	if err == nil {
		return nil
	}
	text, hints := strings.ReplaceAll(err.Error(), "\n", "; "), strings.Join(hint.Of(err), "; ")
	if escapeControls(text+hints) == text+hints {
		return err
	}
	safe := errors.New(escapeControls(text))
	if hints == "" {
		return safe
	}
	return hint.Add(safe, escapeControls(hints))
}

// writeEscaped is [output.writeResult] for users' text: encoding/json lets DEL and the C1 controls pass.
func writeEscaped(w io.Writer, out *output, v any, table func(io.Writer)) error {
	if out.format != "json" {
		return out.writeResult(w, v, table)
	}
	var encoded, safe strings.Builder
	if err := out.writeResult(&encoded, v, nil); err != nil {
		return err
	}
	for line := range strings.Lines(encoded.String()) {
		printEscaped(&safe, "%s", strings.TrimSuffix(line, "\n"))
	}
	_, err := io.WriteString(w, safe.String())
	return err
}

func printFields(w io.Writer, changes []fields.Change) {
	for _, f := range changes {
		printNotes(w, strings.Split(f.String(), "\n"))
	}
}

func printNotes(w io.Writer, notes []string) {
	for _, note := range notes {
		printEscaped(w, "    %s", note)
	}
}

// printSteps says what will be done. What is left out is counted by its reason.
func printSteps(w io.Writer, steps []*undo.Step) {
	skipped := map[string]int{}
	asBefore := 0
	for _, s := range steps {
		switch {
		case s.Action == undo.Skip:
			skipped[s.Notes[0]]++
			continue
		case s.Action == undo.Nothing && len(s.Notes) == 0:
			asBefore++
			continue
		case s.Action == undo.Nothing:
			printEscaped(w, "leave %s", s)
		case s.Action == undo.Refuse:
			printEscaped(w, "cannot undo %s", s)
		default:
			printEscaped(w, "%s %s", s.Action, s)
		}
		printFields(w, s.Fields)
		printNotes(w, s.Notes)
	}
	if asBefore > 0 {
		printEscaped(w, "%d are unchanged", asBefore)
	}
	for _, why := range slices.Sorted(maps.Keys(skipped)) {
		printEscaped(w, "%d left out: %s", skipped[why], why)
	}
}
