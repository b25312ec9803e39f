// Package record has the lines of logs, and the one encoding that they have in memory, on disk
// and between machines.
//
// Its invariant: any bytes decode to valid lines or to an error, within bounded memory.
package record

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"

	"skein.dev/skein/api/logsearch"
)

// ErrDamaged says that bytes are not what this package has written.
var ErrDamaged = errors.New("the data is corrupt")

const (
	maxName   = 253
	maxLabels = 4 << 10 // in bytes, of all labels of a stream
)

// NoteOutput is the Output of lines that Skein adds to a container's: no container can forge them.
const NoteOutput = "skein"

// Stream is what the lines of one writer have in common. It never changes once a line refers to it.
type Stream struct {
	Source    logsearch.Source
	Namespace string
	// NamespaceUID tells a namespace from an earlier one of its name. Empty: it is not known.
	NamespaceUID   string
	Pod, Container string
	Node           string
	Output         string // stdout, stderr or NoteOutput
	Labels         string // the pod's, from FormatLabels
}

// String returns the stream as [ParseStream] reads it.
func (s *Stream) String() string {
	return strings.Join([]string{string(s.Source), s.Namespace, s.NamespaceUID, s.Pod, s.Container, s.Node, s.Output, s.Labels}, " ")
}

// ParseStream reads and validates what String has returned.
func ParseStream(text string) (*Stream, error) {
	f := strings.SplitN(text, " ", 8)
	if len(f) != 8 || !slices.Contains(logsearch.ListSources(), logsearch.Source(f[0])) || len(f[7]) > maxLabels || !isPrintable(f[7]) ||
		slices.ContainsFunc(f[1:7], func(name string) bool { return !IsName(name) }) {
		return nil, ErrDamaged
	}
	return &Stream{Source: logsearch.Source(f[0]), Namespace: f[1], NamespaceUID: f[2], Pod: f[3], Container: f[4], Node: f[5], Output: f[6], Labels: f[7]}, nil
}

// IsName reports whether text may be a field of a stream other than Labels. All names of
// Kubernetes may, and the empty one.
func IsName(text string) bool {
	return len(text) <= maxName && isPrintable(text) && !strings.ContainsAny(text, `,="\]`)
}

func isPrintable(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}

// FormatLabels returns labels as a stream has them. Those beyond 4 KiB are left out.
func FormatLabels(labels map[string]string) string {
	var text []byte
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		if pair := name + "=" + labels[name] + ","; len(text)+len(pair) <= maxLabels && isPrintable(pair) {
			text = append(text, pair...)
		}
	}
	return strings.TrimSuffix(string(text), ",")
}

// PodLabels returns the labels that FormatLabels was given.
func (s *Stream) PodLabels() map[string]string {
	labels := map[string]string{}
	for pair := range strings.SplitSeq(s.Labels, ",") {
		if name, value, ok := strings.Cut(pair, "="); ok {
			labels[name] = value
		}
	}
	return labels
}

// FlatLabels returns the stream's fields and its pod's labels under names as Prometheus and Loki
// have them: app.kubernetes.io/name is app_kubernetes_io_name. No label hides a field.
func (s *Stream) FlatLabels() map[string]string {
	flat := map[string]string{}
	for pair := range strings.SplitSeq(s.Labels, ",") {
		if name, value, _ := strings.Cut(pair, "="); name != "" && value != "" {
			flat[flattenName(name)] = value
		}
	}
	for _, field := range [][2]string{
		{"source", string(s.Source)}, {"namespace", s.Namespace}, {"pod", s.Pod}, {"container", s.Container}, {"node", s.Node}, {"stream", s.Output},
	} {
		if field[1] != "" {
			flat[field[0]] = field[1]
		}
	}
	return flat
}

func flattenName(name string) string {
	if name[0] >= '0' && name[0] <= '9' {
		name = "_" + name
	}
	return strings.Map(func(r rune) rune {
		if r == '.' || r == '/' || r == '-' {
			return '_'
		}
		return r
	}, name)
}

// compareWriters orders streams by who wrote. Labels do not count: they change, and are lost
// with the pod.
func compareWriters(a, b *Stream) int {
	if a == b {
		return 0
	}
	return cmp.Or(cmp.Compare(a.Source, b.Source), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Pod, b.Pod),
		cmp.Compare(a.Container, b.Container), cmp.Compare(a.Node, b.Node))
}
