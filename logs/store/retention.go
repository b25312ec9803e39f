package store

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/member"
)

// A share is a source of the history.Dir, which makes room in the share that has most. Each
// machine has one, and loud streams have further ones: a flood pushes out only itself.
const (
	loudBytes = headBytes / 4 // of one stream in one head
	// loudShares bounds the further shares of this machine. A copy has one: a worker that lies
	// could else take as many.
	loudShares = 16
)

// assignShares divides the streams of a head among the shares of its machine.
func assignShares(origin member.Name, isOwn bool, streams []*streamLines) map[member.Name][]*streamLines {
	shares := map[member.Name][]*streamLines{}
	for _, s := range streams {
		share, number := origin, uint32(0)
		if isOwn { // not by pod, whose name is another with each rollout
			number = crc32.ChecksumIEEE([]byte(s.stream.Namespace+"/"+s.stream.Container)) % loudShares
		}
		if s.size >= loudBytes {
			share = member.Name(fmt.Sprintf("%s_%x", origin, number))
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
