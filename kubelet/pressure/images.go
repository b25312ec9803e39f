package pressure

import (
	"cmp"
	"slices"
	"time"
)

// ImagePolicy says when unused images are removed. When more than High percent of the
// disk is used, they are until only Low percent is; a High of 100 never does that. Images
// younger than MinAge stay, as a container may be about to use them. Those that were not
// used for MaxAge go however empty the disk is, unless it is 0.
type ImagePolicy struct {
	High, Low      int64
	MinAge, MaxAge time.Duration
}

// Image is an image on the node.
type Image struct {
	ID     string
	Bytes  int64
	Pinned bool
	InUse  bool
}

// imageRecord holds when an image was detected and last used.
type imageRecord struct{ detectedAt, lastUsedAt time.Time }

// Images remembers the ages of images.
type Images struct {
	Policy  ImagePolicy
	records map[string]imageRecord
}

// Record updates the memory with all images of the node.
func (m *Images) Record(all []Image, now time.Time) {
	next := make(map[string]imageRecord, len(all))
	for _, i := range all {
		s, known := m.records[i.ID]
		if !known {
			s.detectedAt = now
		}
		if i.InUse {
			s.lastUsedAt = now
		}
		next[i.ID] = s
	}
	m.records = next
}

// BytesToFree returns how many bytes image garbage collection has to free; 0 if
// the disk is not full enough for it.
func (p ImagePolicy) BytesToFree(disk Sample) int64 {
	high := p.High
	if high >= 100 || disk.Capacity <= 0 || 100-disk.Available*100/disk.Capacity < high {
		return 0
	}
	return disk.Capacity*(100-min(high, p.Low))/100 - disk.Available
}

// Unused returns the images that may be removed, the least recently used first.
func (m *Images) Unused(all []Image, now time.Time) []Image {
	out := slices.DeleteFunc(slices.Clone(all), func(i Image) bool {
		return i.Pinned || i.InUse || now.Sub(m.records[i.ID].detectedAt) < m.Policy.MinAge
	})
	slices.SortFunc(out, func(a, b Image) int {
		x, y := m.records[a.ID], m.records[b.ID]
		return cmp.Or(x.lastUsedAt.Compare(y.lastUsedAt), x.detectedAt.Compare(y.detectedAt), cmp.Compare(a.ID, b.ID))
	})
	return out
}

// Expired returns the images that have not been used for longer than the policy's MaxAge.
func (m *Images) Expired(all []Image, now time.Time) []Image {
	if m.Policy.MaxAge == 0 {
		return nil
	}
	return slices.DeleteFunc(m.Unused(all, now), func(i Image) bool {
		r := m.records[i.ID]
		return now.Sub(r.detectedAt) <= m.Policy.MaxAge || now.Sub(r.lastUsedAt) <= m.Policy.MaxAge
	})
}
