package scrape

import (
	"errors"
	"sync"
	"time"
)

// What the pods of one namespace may take of a machine, beside series.
const (
	maxTargetsOfNamespace  = 250
	maxMetadataOfNamespace = 4000
	// Parsing their answers may take one part in parseShare of the time, which can be saved up for parseWindow.
	parseShare, parseWindow = 10, 30 * time.Second
)

var errTooCostly = errors.New("scraping this namespace uses more than a tenth of a CPU core")

// share is what the targets of a namespace have taken. A nil one, as the daemon's parts have, bounds nothing.
type share struct {
	mu        sync.Mutex // guards the fields below
	metadata  int
	paidUntil time.Time
}

// chargeTime notes time that was spent on parsing, and fails while too much has been.
func (s *share) chargeTime(spent time.Duration, now time.Time) error {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if earliest := now.Add(-parseWindow); s.paidUntil.Before(earliest) {
		s.paidUntil = earliest
	}
	const longest = 5 * time.Second // more is a machine that has stood still
	if s.paidUntil = s.paidUntil.Add(parseShare * min(spent, longest)); s.paidUntil.After(now) {
		return errTooCostly
	}
	return nil
}

// chargeMetadata reports whether there is room for the metadata of n more metrics, and takes it. n may be negative.
func (s *share) chargeMetadata(n int) bool {
	if s == nil {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.metadata+n > maxMetadataOfNamespace {
		return false
	}
	s.metadata += n
	return true
}
