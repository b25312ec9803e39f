package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/spf13/pflag"
	"sigs.k8s.io/yaml"
)

// output is the flag --output: the format of a command's result.
type output struct{ format string }

func (o *output) addFlag(fs *pflag.FlagSet) {
	fs.StringVarP(&o.format, "output", "o", "", "json, yaml, or a table if empty")
}

// checkFormat fails for an unknown format. It is called before anything is changed.
func (o *output) checkFormat() error {
	switch o.format {
	case "", "json", "yaml":
		return nil
	}
	return fmt.Errorf("output %q: want json or yaml", o.format)
}

// writeResult writes v in the flag's format, or has table write the cells of its rows
// with a tab after each.
func (o *output) writeResult(w io.Writer, v any, table func(io.Writer)) error {
	switch o.format {
	case "json":
		text, err := json.MarshalIndent(v, "", "  ")
		if err != nil {
			return fmt.Errorf("write json: %w", err)
		}
		_, err = fmt.Fprintln(w, escapeText(string(text))) // the encoder lets DEL and the C1 controls pass; the values stay the same
		return err
	case "yaml":
		text, err := yaml.Marshal(v)
		if err != nil {
			return fmt.Errorf("write yaml: %w", err)
		}
		_, err = w.Write(text)
		return err
	}
	if err := o.checkFormat(); err != nil {
		return err
	}
	var text strings.Builder
	tw := tabwriter.NewWriter(&text, 0, 0, 3, ' ', 0)
	table(tw)
	if err := tw.Flush(); err != nil {
		return err
	}
	_, err := io.WriteString(w, escapeText(text.String()))
	return err
}
