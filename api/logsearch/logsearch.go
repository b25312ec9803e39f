// Package logsearch is the API by which clients search the logs of all machines (docs/operate/logs.md).
//
// Its invariant: a result has only lines that its caller may read.
package logsearch

import "time"

const (
	// Path answers GET with a [Result]. All parameters are optional: namespace, pod (may end in *),
	// container, node, selector, words, source, since and until (RFC 3339; until is excluded), limit.
	Path = "/mesh/v1/logs"
	// AuditPath is the non-resource URL that readers of audit lines must have the right to get.
	AuditPath = Path + "/audit"
	// DefaultLimit is the number of lines of a search that names none.
	DefaultLimit = 1000
	// MaxLimit is the most lines that one search gives.
	MaxLimit = 5000
)

// Source says where a line comes from.
type Source string

// The sources of lines.
const (
	Container Source = "container"
	Event     Source = "event"
	Audit     Source = "audit"
)

// ListSources returns all sources.
func ListSources() []Source { return []Source{Container, Event, Audit} }

// Result has the newest lines that match, oldest first.
type Result struct {
	Lines []Line `json:"lines"`
	// More says that older lines match, too.
	More bool `json:"more"`
	// Missing are the machines that have not answered, or not in full. Copies stand in for them.
	Missing []string `json:"missing"`
}

// Line is one line of a log. Its text is a stranger's, and may have control characters.
type Line struct {
	Time      time.Time `json:"time"`
	Source    Source    `json:"source"`
	Namespace string    `json:"namespace"`
	Pod       string    `json:"pod"`
	Container string    `json:"container"`
	Node      string    `json:"node"`
	// Stream is stdout or stderr; skein for the note that lines were dropped.
	Stream string `json:"stream"`
	Text   string `json:"text"`
}
