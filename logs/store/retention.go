package store

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/member"
	"skein.dev/skein/logs/record"
)

// A share is a source of the history.Dir, which makes room in the share that has most. Each machine
// has one for containers, one for events and one for audit lines. Loud streams, and the other
// streams of a loud namespace, have further ones: a flood pushes out only itself.
const (
	loudBytes = headBytes / 4 // in one head
	// loudShares bounds the further shares of this machine's containers, of which a namespace gets
	// two at most. A copy has one: a worker that lies could else take as many.
	loudShares = 16
)

// assignShares divides the streams of a head among the shares of its machine.
func assignShares(origin member.Name, isOwn bool, streams []*streamLines) map[member.Name][]*streamLines {
	type group struct {
		source    logsearch.Source
		namespace string
	}
	sizes := map[group]int{} // without the loud streams
	for _, s := range streams {
		if s.size < loudBytes {
			sizes[group{s.stream.Source, s.stream.Namespace}] += s.size + record.StreamSize(s.stream)
		}
	}
	shares := map[member.Name][]*streamLines{}
	for _, s := range streams {
		share, number, isLoud := origin, uint32(0), s.size >= loudBytes
		if s.stream.Source != logsearch.Container {
			share += "_" + member.Name(s.stream.Source)
		} else if isOwn {
			number = crc32.ChecksumIEEE(fmt.Append(nil, s.stream.Namespace, isLoud)) % loudShares
		}
		if isLoud || sizes[group{s.stream.Source, s.stream.Namespace}] >= loudBytes {
			share = member.Name(fmt.Sprintf("%s_%x", share, number))
		}
		shares[share] = append(shares[share], s)
	}
	return shares
}

// findOrigin returns the machine whose lines a block has. No machine has a _ in its name.
func findOrigin(b history.Block) member.Name {
	origin, _, _ := strings.Cut(string(b.Source), "_")
	return member.Name(origin)
}

// chooseExpired returns which of the blocks, sorted by their last line, are older than retention.
// They are those of two hours at most: a clock that jumps ahead must not take all along.
func chooseExpired(blocks []history.Block, retention time.Duration, now time.Time) []history.Block {
	if retention == 0 || len(blocks) == 0 {
		return nil
	}
	end := min(now.Add(-retention).UnixMilli(), blocks[0].MaxTime+2*expireEvery.Milliseconds())
	return slices.DeleteFunc(blocks, func(b history.Block) bool { return b.MaxTime >= end })
}
