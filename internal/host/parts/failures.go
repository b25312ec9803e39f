package parts

import (
	"os"
	"path/filepath"
	"sync"

	"skein.dev/skein/internal/lib/statefile"
)

// FailuresFile in the state directory says which parts of the peer fail now.
const FailuresFile = "failures.json"

// Failures keeps that file: `skein start` reads there why a peer does not become Ready,
// whether its API answers or not.
type Failures struct {
	path string

	mu          sync.Mutex // guards the field below and the file
	byComponent map[string]string
}

// NewFailures begins anew: what an earlier daemon noted is over.
func NewFailures(stateDir string) *Failures {
	f := &Failures{path: filepath.Join(stateDir, FailuresFile), byComponent: map[string]string{}}
	_ = os.Remove(f.path) // there may be none
	return f
}

// ReporterFor returns the Part.Note of one component.
func (f *Failures) ReporterFor(part string) func(error) {
	return func(err error) {
		f.mu.Lock()
		defer f.mu.Unlock()
		if err == nil {
			delete(f.byComponent, part)
		} else {
			f.byComponent[part] = FirstLine(err)
		}
		_ = statefile.Write(f.path, f.byComponent, statefile.Unsynced) // readers find the old file, and the reason in the log
	}
}

// ReadFailures returns which parts of the peer with that state directory fail now, and why.
func ReadFailures(stateDir string) map[string]string {
	var last map[string]string
	if statefile.Read(filepath.Join(stateDir, FailuresFile), &last) != nil {
		return nil
	}
	return last
}
