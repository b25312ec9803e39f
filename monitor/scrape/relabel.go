package scrape

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"

	"skein.dev/skein/monitor/query"
)

// relabeling is prometheus-operator's RelabelConfig.
type relabeling struct {
	SourceLabels []model.LabelName `json:"sourceLabels"`
	Separator    *string           `json:"separator"`
	TargetLabel  string            `json:"targetLabel"`
	Regex        string            `json:"regex"`
	Modulus      uint64            `json:"modulus"`
	Replacement  *string           `json:"replacement"`
	Action       string            `json:"action"`
}

// Whoever may edit a namespace writes relabelings, and the daemon runs them.
const (
	maxRelabelings = 32
	maxParts       = 8 // source labels, and groups in a replacement
	maxText        = 256
)

// weighRelabelings returns about how many bytes they take when they are compiled, or some number above limit.
func weighRelabelings(all []relabeling, limit int) (total int, err error) {
	for i := 0; i < len(all) && total <= limit; i++ {
		weight, err := query.WeighRegex(all[i].Regex, query.MaxInstructions)
		if err != nil {
			return 0, fmt.Errorf("relabeling: %w", err)
		}
		total += weight
	}
	return total, nil
}

// compileRelabelings is for those that have been weighed.
func compileRelabelings(all []relabeling) ([]*relabel.Config, error) {
	if len(all) > maxRelabelings {
		return nil, fmt.Errorf("there are more than %d relabelings", maxRelabelings)
	}
	var compiled []*relabel.Config
	for i, r := range all {
		c, err := r.compile()
		if err != nil {
			return nil, fmt.Errorf("relabeling %d: %w", i, err)
		}
		compiled = append(compiled, c)
	}
	return compiled, nil
}

func (r *relabeling) compile() (*relabel.Config, error) {
	c := relabel.DefaultRelabelConfig
	c.Action, c.TargetLabel, c.Modulus = cmp.Or(relabel.Action(strings.ToLower(r.Action)), c.Action), r.TargetLabel, r.Modulus
	c.SourceLabels = append(c.SourceLabels, r.SourceLabels...)
	c.Separator, c.Replacement = *cmp.Or(r.Separator, &c.Separator), *cmp.Or(r.Replacement, &c.Replacement)
	if !slices.Contains([]relabel.Action{
		relabel.Replace, relabel.Keep, relabel.Drop, relabel.KeepEqual, relabel.DropEqual, relabel.HashMod,
		relabel.LabelMap, relabel.LabelDrop, relabel.LabelKeep, relabel.Lowercase, relabel.Uppercase,
	}, c.Action) {
		return nil, fmt.Errorf("unknown action %q", r.Action)
	}
	if texts := c.Separator + c.Replacement + c.TargetLabel; len(c.SourceLabels) > maxParts || strings.Count(texts, "$") > maxParts || len(texts) > maxText {
		return nil, errors.New("it has too many parts, or they are too long")
	}
	if r.Regex != "" {
		var err error
		if c.Regex, err = relabel.NewRegexp(r.Regex); err != nil {
			return nil, err
		}
	}
	return &c, c.Validate(model.UTF8Validation)
}

// applyRelabelings reports whether the labels are kept. Those that grow beyond maxBytes are not:
// each step may multiply their length.
func applyRelabelings(b *labels.Builder, all []*relabel.Config, maxBytes int) bool {
	for _, c := range all {
		if !relabel.ProcessBuilder(b, c) {
			return false
		}
		size := 0
		b.Range(func(l labels.Label) { size += len(l.Name) + len(l.Value) })
		if size > maxBytes {
			return false
		}
	}
	return true
}
