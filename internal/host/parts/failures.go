package daemon

import (
	"encoding/json"
	"os"
	"path/filepath"
	"sync"

	"skein.dev/skein/api/atomicfile"
)

// failuresFile in the state directory says which parts of the peer fail now.
const failuresFile = "failures.json"

// failures keeps that file: `skein start` reads there why a peer does not become Ready,
// whether its API answers or not.
type failures struct {
	path string

	mu          sync.Mutex // guards the field below and the file
	byComponent map[string]string
}

// newFailures begins anew: what an earlier daemon noted is over.
func newFailures(stateDir string) *failures {
	f := &failures{path: filepath.Join(stateDir, failuresFile), byComponent: map[string]string{}}
	_ = os.Remove(f.path) // there may be none
	return f
}

// reporterFor returns the Part.Note of one component.
func (f *failures) reporterFor(part string) func(error) {
	return func(err error) {
		f.mu.Lock()
		defer f.mu.Unlock()
		if err == nil {
			delete(f.byComponent, part)
		} else {
			f.byComponent[part] = firstLine(err)
		}
		raw, err := json.Marshal(f.byComponent)
		if err != nil {
			return // texts can be encoded
		}
		_ = atomicfile.Write(f.path, raw, 0o600) // readers find the old file, and the reason in the log
	}
}

// ReadFailures returns which parts of the peer that c describes fail now, and why.
func ReadFailures(c Config) map[string]string {
	raw, err := os.ReadFile(filepath.Join(c.StateDir, failuresFile))
	if err != nil {
		return nil
	}
	var last map[string]string
	if json.Unmarshal(raw, &last) != nil {
		return nil
	}
	return last
}
