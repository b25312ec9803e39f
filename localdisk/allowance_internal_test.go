package localdisk

import (
	"slices"
	"testing"
	"time"
)

func TestTheRoomIsDividedAmongThinVolumes(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	for rule, c := range map[string]struct {
		room  int64
		all   []demand
		want  []int64 // MiB
		round time.Duration
	}{
		"all have their size while it fits":    {20 * gib, []demand{{free: 8 * gib}, {free: gib, grown: gib}}, []int64{8192, 1024}, longestRound},
		"idle ones get equal shares":           {4000 * mib, []demand{{free: 8 * gib}, {free: 9 * gib}}, []int64{2000, 2000}, 488 * time.Millisecond},
		"a small one leaves the rest":          {4100 * mib, []demand{{free: 8 * gib}, {free: 100 * mib}}, []int64{4000, 100}, 976 * time.Millisecond},
		"one that grows gets half, and more":   {3990 * mib, []demand{{free: 8 * gib, grown: gib}, {free: 8 * gib}}, []int64{2990, 1000}, 244 * time.Millisecond},
		"others have taken more than there is": {-gib, []demand{{free: gib}}, []int64{0}, shortestRound},
	} {
		got := divideRoom(c.room, c.all)
		if round := chooseRound(c.all, got).Truncate(time.Millisecond); round != c.round {
			t.Errorf("%s: renewed after %v, want %v", rule, round, c.round)
		}
		for i := range got {
			got[i] /= mib
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v MiB, want %v", rule, got, c.want)
		}
	}
}

func TestTheLargestThinVolumeFits(t *testing.T) {
	for _, room := range []int64{0, 1, 16 << 20, 65 << 20, 67 << 20, 20 << 30, 1 << 50} {
		size := computeLargestThin(room)
		if estimateOverhead(size) > room || size < largestImage && estimateOverhead(size+sizeUnit) <= room {
			t.Errorf("with %d bytes of room the largest has %d", room, size)
		}
	}
}
