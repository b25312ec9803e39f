package fsm

import (
	"strings"

	"skein.dev/skein/api/store"
)

// node is the root of a persistent ordered tree: a node that another goroutine can
// see never changes, so a root is a snapshot and keeping it costs the nodes on the
// paths that were written since (about 17 × 32 bytes a write at 100,000 keys; a
// B-tree of the usual degree copies some 3 KiB). It is a weight-balanced tree,
// because the sizes that balance it also answer Count in logarithmic time; Δ=3,
// Γ=2 are the pair that Hirai and Yamamoto ("Balancing weight-balanced trees",
// 2011) proved sound.
type node struct {
	kv          *store.KeyValue
	left, right *node
	size        int32
	units       uint32 // of unitBytes, in the whole tree: in bytes it would make a node larger
}

const (
	delta = 3
	gamma = 2
)

func (n *node) keyCount() int32 {
	if n == nil {
		return 0
	}
	return n.size
}

// A key and its value count in whole units, and as leastBytes if they are smaller.
const unitBytes, leastBytes = 64, 1 << 10

func (n *node) unitCount() uint32 {
	if n == nil {
		return 0
	}
	return n.units
}

func newNode(e *store.KeyValue, l, r *node) *node {
	own := uint32((max(len(e.Key)+len(e.Value), leastBytes) + unitBytes - 1) / unitBytes)
	return &node{kv: e, left: l, right: r, size: l.keyCount() + r.keyCount() + 1, units: l.unitCount() + r.unitCount() + own}
}

// newBalanced joins two trees that were balanced before one key was added to or
// removed from one of them.
func newBalanced(e *store.KeyValue, l, r *node) *node {
	lw, rw := l.keyCount()+1, r.keyCount()+1
	switch {
	case rw > delta*lw:
		if r.left.keyCount()+1 < gamma*(r.right.keyCount()+1) {
			return newNode(r.kv, newNode(e, l, r.left), r.right)
		}
		m := r.left
		return newNode(m.kv, newNode(e, l, m.left), newNode(r.kv, m.right, r.right))
	case lw > delta*rw:
		if l.right.keyCount()+1 < gamma*(l.left.keyCount()+1) {
			return newNode(l.kv, l.left, newNode(e, l.right, r))
		}
		m := l.right
		return newNode(m.kv, newNode(l.kv, l.left, m.left), newNode(e, m.right, r))
	default:
		return newNode(e, l, r)
	}
}

func (n *node) findKey(key string) *store.KeyValue {
	for n != nil {
		switch c := strings.Compare(key, n.kv.Key); {
		case c < 0:
			n = n.left
		case c > 0:
			n = n.right
		default:
			return n.kv
		}
	}
	return nil
}

// withKey returns the tree that also has e, in place of an earlier value of its
// key.
func (n *node) withKey(e *store.KeyValue) *node {
	if n == nil {
		return newNode(e, nil, nil)
	}
	switch c := strings.Compare(e.Key, n.kv.Key); {
	case c < 0:
		return newBalanced(n.kv, n.left.withKey(e), n.right)
	case c > 0:
		return newBalanced(n.kv, n.left, n.right.withKey(e))
	default:
		return newNode(e, n.left, n.right)
	}
}

// withoutKey returns the tree without key, which must be in n.
func (n *node) withoutKey(key string) *node {
	switch c := strings.Compare(key, n.kv.Key); {
	case c < 0:
		return newBalanced(n.kv, n.left.withoutKey(key), n.right)
	case c > 0:
		return newBalanced(n.kv, n.left, n.right.withoutKey(key))
	case n.left == nil:
		return n.right
	case n.right == nil:
		return n.left
	default:
		next := n.right
		for next.left != nil {
			next = next.left
		}
		return newBalanced(next.kv, n.left, n.right.withoutKey(next.kv.Key))
	}
}

// countBelow returns the number of keys below key.
func (n *node) countBelow(key string) int {
	below := int32(0)
	for n != nil {
		if key <= n.kv.Key {
			n = n.left
			continue
		}
		below += n.left.keyCount() + 1
		n = n.right
	}
	return int(below)
}

// ascendFrom yields the keys from key from on, in order, until yield returns false.
func (n *node) ascendFrom(from string, yield func(*store.KeyValue) bool) bool {
	if n == nil {
		return true
	}
	if from < n.kv.Key && !n.left.ascendFrom(from, yield) {
		return false
	}
	if from <= n.kv.Key && !yield(n.kv) {
		return false
	}
	return n.right.ascendFrom(from, yield)
}

// prefixEnd returns the least string above all that have the prefix; ok is false
// if there is none.
func prefixEnd(prefix string) (end string, ok bool) {
	b := []byte(prefix)
	for i := len(b) - 1; i >= 0; i-- {
		if b[i] < 0xff {
			b[i]++
			return string(b[:i+1]), true
		}
	}
	return "", false
}

// buildTree makes a tree of keys in ascending order, in linear time.
func buildTree(sorted []*store.KeyValue) *node {
	if len(sorted) == 0 {
		return nil
	}
	mid := len(sorted) / 2
	return newNode(sorted[mid], buildTree(sorted[:mid]), buildTree(sorted[mid+1:]))
}
