package scrape

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/textparse"

	"skein.dev/skein/monitor/store"
)

const nameLabel = "__name__"

// The bounds of one scrape.
const (
	maxBody     = 8 << 20
	maxLine     = 64 << 10
	parseAtOnce = 16 << 10
	maxDropped  = 10_000 // lines of which it is remembered that they are dropped
	maxMetadata = 1000
	maxHelp     = 256
)

// ingester turns an exposition in Prometheus's text format, or in OpenMetrics, into samples while
// it is written, so that no scrape holds a whole body. Time stamps in it are ignored.
type ingester struct {
	*loop
	isOpenMetrics bool
	pending       []byte           // not parsed yet
	kind          model.MetricType // in the last line "# TYPE"
	size          int

	samples                 []store.Sample
	scraped, added, refused int
	refusal                 error
}

// Write implements io.Writer.
func (in *ingester) Write(p []byte) (int, error) {
	if in.size += len(p); in.size > maxBody && in.url != "" {
		return 0, fmt.Errorf("the response exceeds %d MiB", maxBody>>20)
	}
	if in.pending = append(in.pending, p...); len(in.pending) < parseAtOnce {
		return len(p), nil
	}
	end := bytes.LastIndexByte(in.pending, '\n')
	if len(in.pending)-end > maxLine {
		return 0, errors.New("a line is too long")
	}
	if end < 0 {
		return len(p), nil
	}
	err := in.parseLines(in.pending[:end])
	in.pending = slices.Delete(in.pending, 0, end+1)
	return len(p), err
}

func (in *ingester) parseLastLine() error {
	return in.parseLines(bytes.TrimSuffix(in.pending, []byte("\n")))
}

// newParser returns a parser that goes on where the last has ended: it turns le="1" into le="1.0"
// only after it has read that the type is a histogram, and likewise a summary's quantile.
func (in *ingester) newParser(text []byte) (p textparse.Parser) {
	needsType := in.kind == model.MetricTypeHistogram || in.kind == model.MetricTypeSummary
	if needsType {
		text = slices.Concat([]byte("# TYPE x "+in.kind+"\n"), text)
	}
	switch {
	case !in.isOpenMetrics:
		p = textparse.NewPromParser(text, nil, false)
	case bytes.HasSuffix(text, []byte("# EOF")):
		p = textparse.NewOpenMetricsParser(text, nil)
	default:
		p = textparse.NewOpenMetricsParser(slices.Concat(text, []byte("\n# EOF")), nil)
	}
	if needsType {
		_, _ = p.Next() // our own line
	}
	return p
}

// parseLines takes whole lines, the last without its end. The byte after them may be overwritten by one.
func (in *ingester) parseLines(text []byte) error {
	if len(text) == 0 {
		return nil
	}
	p := in.newParser(text)
	for last := time.Now(); ; {
		now := time.Now()
		if err := in.share.chargeTime(now.Sub(last), now); err != nil {
			return err
		}
		last = now
		entry, err := p.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read metrics: %.200s", err.Error()) // it quotes what the pod has sent
		}
		switch entry {
		case textparse.EntrySeries:
			if in.takeSample(p); in.sampleLimit > 0 && len(in.samples)+in.refused > in.sampleLimit {
				return fmt.Errorf("sample limit exceeded: the monitor's sampleLimit is %d", in.sampleLimit)
			}
		case textparse.EntryType:
			name, kind := p.Type()
			in.kind = kind
			in.noteMetadata(name, kind, nil)
		case textparse.EntryHelp:
			name, help := p.Help()
			in.noteMetadata(name, "", help)
		default:
		}
	}
}

func (in *ingester) takeSample(p textparse.Parser) {
	in.scraped++
	text, _, value := p.Series()
	hash := xxhash.Sum64(text)
	ln, isKnown := in.lines[hash]
	if isKnown && ln.round == in.round {
		return // repeated
	}
	if !isKnown {
		var err error
		if ln.series, err = in.addSeries(p); err != nil {
			in.refused, in.refusal = in.refused+1, err
			return
		}
		if ln.series == nil && len(in.lines) >= maxDropped {
			return
		}
	}
	in.lines[hash] = line{ln.series, in.round}
	if ln.series != nil {
		in.samples = append(in.samples, store.Sample{Series: ln.series, Value: value})
	}
}

var errTooManySeries = errors.New("the target, its namespace or the machine has too many series, counting those that ended recently")

// addSeries returns the series of the parser's line; nil if it is to be dropped.
func (in *ingester) addSeries(p textparse.Parser) (*store.Series, error) {
	// Relabeling may make one series of any number of lines.
	if errors.Is(in.refusal, errTooManySeries) || len(in.lines) >= maxDropped+2*in.quota.Limit {
		return nil, errTooManySeries
	}
	var exposed labels.Labels
	p.Labels(&exposed)
	if name, isRepeated := exposed.HasDuplicateLabelNames(); isRepeated {
		return nil, fmt.Errorf("the label %.50q is repeated", name)
	}
	if exposed.ByteSize() > store.MaxLabelBytes {
		return nil, fmt.Errorf("labels are longer than %d bytes", store.MaxLabelBytes)
	}
	ls, keep := in.labelSeries(exposed)
	if !keep {
		return nil, nil
	}
	s, err := in.store.AddSeries(ls, in.quota)
	if errors.Is(err, store.ErrQuota) {
		return nil, errTooManySeries
	}
	if err == nil {
		in.added++
	}
	return s, err
}

// labelSeries returns the labels under which an exposed series is stored; false: it is dropped. A
// label that the target has too becomes exported_NAME, as in Prometheus.
func (t *target) labelSeries(exposed labels.Labels) (labels.Labels, bool) {
	if t.keep != nil && !t.keep(exposed.Get(nameLabel)) {
		return exposed, false
	}
	b := labels.NewBuilder(exposed)
	t.labels.Range(func(l labels.Label) {
		own, isPinned := exposed.Get(l.Name), slices.Contains(t.pinned, l.Name)
		if own != "" && t.honorLabels && (!isPinned || own == l.Value) {
			return
		}
		if own != "" {
			name := "exported_" + l.Name
			for exposed.Has(name) || t.labels.Has(name) {
				name = "exported_" + name
			}
			b.Set(name, own)
		}
		b.Set(l.Name, l.Value)
	})
	if !applyRelabelings(b, t.relabelings, 2*store.MaxLabelBytes) || b.Get(nameLabel) == "" {
		return exposed, false
	}
	for _, name := range t.pinned {
		b.Set(name, t.labels.Get(name))
	}
	return b.Labels(), true
}

// Metadata describes a metric, as in Prometheus's API.
type Metadata struct {
	Type model.MetricType `json:"type"`
	Help string           `json:"help"`
	Unit string           `json:"unit"`
}

// noteMetadata keeps the type of a metric, or else its help.
func (l *loop) noteMetadata(name []byte, kind model.MetricType, help []byte) {
	help = help[:min(len(help), maxHelp)]
	l.mu.Lock()
	defer l.mu.Unlock()
	m, isKnown := l.metadata[string(name)]
	switch {
	case !isKnown && (len(l.metadata) >= maxMetadata || len(name) > maxHelp || l.keep != nil && !l.keep(string(name))):
		return
	case !isKnown && (kind == "" && len(help) == 0 || !l.share.chargeMetadata(1)):
		return
	case kind != "" && kind != m.Type:
		m.Type = kind
	case kind == "" && m.Help != string(help):
		m.Help = string(help)
	default:
		return
	}
	l.metadata[string(name)] = m
}
