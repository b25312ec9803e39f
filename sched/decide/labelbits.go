package decide

import (
	"hash/crc32"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
)

// labelBits is a Bloom filter of the labels and groups of a node's pods. The first count of a selector passes over the nodes
// that certainly have no pod for it, without loading their pods from memory.
type labelBits [16]uint64

// labelHashes stand for labels, each for one bit.
type labelHashes []uint32

func hashLabel(key, value string) uint32 { return crc32.ChecksumIEEE([]byte(key + "=" + value)) }

func hashLabels(all map[string]string) (hashes labelHashes) {
	for key, value := range all {
		hashes = append(hashes, hashLabel(key, value))
	}
	return hashes
}

// hashDemanded returns labels that each pod has which the selector matches.
func hashDemanded(selector labels.Selector) (hashes labelHashes) {
	requirements, _ := selector.Requirements() // one that selects nothing has none
	for _, r := range requirements {
		if op, values := r.Operator(), r.ValuesUnsorted(); len(values) == 1 && (op == selection.Equals || op == selection.In) {
			hashes = append(hashes, hashLabel(r.Key(), values[0]))
		}
	}
	return hashes
}

func (b *labelBits) addLabels(hashes labelHashes) {
	for _, h := range hashes {
		b[h/64%uint32(len(b))] |= 1 << (h % 64)
	}
}

// mayHave returns false only if one of the labels was never added.
func (b *labelBits) mayHave(hashes labelHashes) bool {
	for _, h := range hashes {
		if b[h/64%uint32(len(b))]&(1<<(h%64)) == 0 {
			return false
		}
	}
	return true
}

// labelMask is labelBits for one pod: most pods that a selector does not match are told without their object.
type labelMask uint64

func (hashes labelHashes) foldMask() (mask labelMask) {
	for _, h := range hashes {
		mask |= 1 << (h >> 26) // other bits than those by which its node has passed
	}
	return mask
}

func (m labelMask) mayHave(hashes labelHashes) bool { return hashes.foldMask()&^m == 0 }
