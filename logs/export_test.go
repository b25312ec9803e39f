package logs

import "skein.dev/skein/logs/store"

// Store returns that of a recorder that runs.
func (r *Recorder) Store() *store.Store { return r.store.Load() }

// DecodeAnswer reads what a machine has answered.
func (s *Searcher) DecodeAnswer(data []byte) error {
	_, err := decodeAnswer(&s.codec, data)
	return err
}
