package history

import (
	"math"
	"slices"
	"testing"
	"time"
)

func TestTinyBlocksAreBoundedInNumber(t *testing.T) {
	blocks := append([]Block{{Source: "quiet", Size: 1 << 20}}, slices.Repeat([]Block{{Source: "tiny", Size: 100}}, maxBlocks)...)
	excess := chooseExcess(blocks, Limits{MaxBytes: 1 << 30}, time.Now())
	if len(excess) == 0 || slices.Contains(excess, blocks[0]) {
		t.Errorf("%d blocks go", len(excess))
	}
}

func TestAFullDiskTakesOldBlocksButNotAll(t *testing.T) {
	d := &Dir{path: t.TempDir(), limits: Limits{MaxBytes: 8 << 20}}
	for i := range int64(4) {
		d.blocks = append(d.blocks, Block{Source: "a", MaxTime: i, Size: 1 << 20, Path: d.path + "/gone"})
	}
	for _, oldest := range []int64{1, 2, 2} {
		if err := d.freeRoom(1); err != nil {
			t.Fatal(err)
		}
		if got := d.List(0, math.MaxInt64)[0].MaxTime; got != oldest {
			t.Errorf("the oldest block is %d, want %d", got, oldest)
		}
	}
}
