package datadir

import "sync"

// Own is the record of a peer whose daemon runs: several parts read and change it. It is safe for concurrent use.
type Own struct {
	dataDir string

	mu     sync.Mutex // guards record and its file
	record Record
}

// NewOwn begins with a copy of r, which was read from dataDir.
func NewOwn(dataDir string, r *Record) *Own { return &Own{dataDir: dataDir, record: *r} }

// Read returns the record as it is now. Its slices must not be changed.
func (o *Own) Read() Record {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.record
}

// Change calls change with a copy of the record, and saves that if change reports a difference.
// If it cannot be saved, the record stays as it was.
func (o *Own) Change(change func(*Record) (differs bool)) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	next := o.record
	if !change(&next) {
		return nil
	}
	if err := next.Write(o.dataDir); err != nil {
		return err
	}
	o.record = next
	return nil
}

// Set changes the record in memory only. The next save includes the change.
func (o *Own) Set(change func(*Record)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	change(&o.record)
}

// Save writes the record as it is now.
func (o *Own) Save() error { return o.Change(func(*Record) bool { return true }) }
