package store

import "iter"

// wordFilter is a Bloom filter of the words of a chunk. Its probes come from the two halves of
// one hash (Kirsch and Mitzenmacher, 2006). It is wrong for one absent word in 300.
type wordFilter []byte

const (
	bitsPerWord = 12
	probes      = 8
)

func newWordFilter(hashes map[uint64]struct{}) wordFilter {
	f := make(wordFilter, len(hashes)*bitsPerWord/8+8)
	for !f.hasShownWords() {
		f = append(f, 0)
	}
	for hash := range hashes {
		for bit := range f.listBits(hash) {
			f[bit/8] |= 1 << (bit % 8)
		}
	}
	return f
}

// hasShownWords reports whether the filter has the words of its lines as they are shown, beside those
// that are written. Its length tells: earlier versions, which added only the latter, made it 8 bytes
// and one and a half for each word, which is never one more than a multiple of three.
func (f wordFilter) hasShownWords() bool { return len(f)%3 == 1 }

func (f wordFilter) listBits(hash uint64) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for i := range uint32(probes) {
			if !yield(uint64(uint32(hash)+i*uint32(hash>>32)) * uint64(len(f)*8) >> 32) {
				return
			}
		}
	}
}

// mayHaveAll reports whether the chunk may have each of the words. An empty filter knows nothing.
func (f wordFilter) mayHaveAll(hashes []uint64) bool {
	if len(f) == 0 {
		return true
	}
	for _, hash := range hashes {
		for bit := range f.listBits(hash) {
			if f[bit/8]&(1<<(bit%8)) == 0 {
				return false
			}
		}
	}
	return true
}
