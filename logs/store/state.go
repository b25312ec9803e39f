package store

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"

	"skein.dev/skein/api/atomicfile"
)

// stateFile has a state, as JSON in one compressed frame. A crash between a block and this file
// has lines recorded twice, which searches show once.
const stateFile = "marks"

const maxStateBytes = 32 << 20

type state struct {
	SavedSeq uint64 `json:"savedSeq"`
	Marks    Marks  `json:"marks"`
}

func (s *Store) loadState() error {
	path := filepath.Join(s.cfg.Dir, stateFile)
	parts, _ := fs.Glob(os.DirFS(s.cfg.Dir), "."+stateFile+".*") // the pattern is right
	for _, part := range parts {
		_ = os.Remove(filepath.Join(s.cfg.Dir, part)) // of a write that was cut off; it is never read
	}
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		data, err = s.codec.Decompress(nil, data, maxStateBytes)
	}
	var saved state
	if err == nil {
		err = json.Unmarshal(data, &saved)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	s.savedSeq = saved.SavedSeq
	maps.Copy(s.marks, saved.Marks)
	return nil
}

// saveState writes the state if it has changed. The caller holds writing.
func (s *Store) saveState() error {
	if !s.unsaved {
		return nil
	}
	data, err := json.Marshal(state{SavedSeq: s.savedSeq, Marks: s.marks})
	if err == nil {
		err = atomicfile.WriteSynced(filepath.Join(s.cfg.Dir, stateFile), s.codec.Compress(nil, data), 0o600)
	}
	if err != nil {
		return fmt.Errorf("save log positions: %w", err)
	}
	s.unsaved = false
	return nil
}
