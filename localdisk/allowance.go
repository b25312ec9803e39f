package localdisk

import (
	"cmp"
	"slices"
	"time"
)

// A thin volume's image is a sparse file, so the file systems of all thin volumes together have more
// free blocks than the disk. Each may use only its allowance of them, and the allowances add up to no
// more than the disk has to give. The kernel holds a file system to it (ext4.go): a writer gets ENOSPC
// from write(2), however fast it is and whether or not the driver runs. This file has the arithmetic.

const (
	// fastestWriter is the rate, in bytes a second, up to which allowances are renewed before they run out.
	fastestWriter = 4 << 30
	shortestRound = 100 * time.Millisecond
	longestRound  = time.Second

	// Journal and inode tables of ext4 take no more than leastOverhead and one part in overheadRatio of its size.
	leastOverhead = 64 << 20
	overheadRatio = 32
	// largestImage is the largest file that a disk with ext4 can have.
	largestImage = 16<<40 - sizeUnit
)

// estimateOverhead returns how many bytes a thin volume of a size needs before it has any data.
func estimateOverhead(size int64) int64 { return min(size, leastOverhead+size/overheadRatio) }

// computeLargestThin returns the size of the largest thin volume whose overhead fits into room.
func computeLargestThin(room int64) int64 {
	return min(max(room, (room-leastOverhead)*overheadRatio), largestImage) / sizeUnit * sizeUnit
}

// computeMargin returns how many bytes thin volumes leave free beyond the reserve of a disk. They stop
// before the node evicts their pods, and leave the store its room on a node without a reserve, too.
func computeMargin(capacity, reserve int64) int64 {
	return max(reserve/6, min(capacity/20, 2<<30)-reserve)
}

// demand is what one mounted thin volume could use, in bytes.
type demand struct {
	free  int64 // in its file system
	grown int64 // since the last round
}

// divideRoom returns the allowances of the volumes, which add up to no more than room. Half of it is shared
// equally and half by recent growth; what one volume cannot use goes to the others.
func divideRoom(room int64, all []demand) []int64 {
	grown := int64(1)
	for _, v := range all {
		grown += v.grown
	}
	order, weights, total := make([]int, len(all)), make([]int64, len(all)), int64(0)
	for i, v := range all {
		const scale = 100 // weights are whole numbers
		order[i], weights[i] = i, scale+int64(scale*float64(len(all))*float64(v.grown)/float64(grown))
		total += weights[i]
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(all[a].free/weights[a], all[b].free/weights[b]) })
	out := make([]int64, len(all))
	room = max(room, 0)
	for _, i := range order {
		out[i] = min(all[i].free, room/total*weights[i])
		room, total = room-out[i], total-weights[i]
	}
	return out
}

// chooseRound returns after what time the allowances must be renewed.
func chooseRound(all []demand, allowances []int64) time.Duration {
	round := longestRound
	for i, a := range allowances {
		if a < min(all[i].free, fastestWriter) {
			round = min(round, time.Duration(a)*time.Second/fastestWriter)
		}
	}
	return max(round, shortestRound)
}
