// Package topology describes a machine's CPUs and NUMA nodes, and chooses the nodes on which a
// container gets its CPUs, memory and devices (upstream: topology manager, KEP-693).
//
// Its invariant: it is pure, and a pod gets what it asks of every [Provider], or of none.
package topology

import (
	"cmp"
	"math/bits"
	"slices"
)

// Mask is a set of NUMA nodes: bit n stands for node n.
type Mask uint64

// maskWidth is the number of nodes that a Mask has room for.
const maskWidth = 64

// NewMask returns the set of these nodes. It leaves out numbers that no node can have, such as
// the -1 of a device that belongs to none.
func NewMask(nodes ...int) Mask {
	var m Mask
	for _, n := range nodes {
		if n >= 0 && n < maskWidth {
			m |= 1 << n
		}
	}
	return m
}

// Has reports whether the node is in the set.
func (m Mask) Has(node int) bool { return m&NewMask(node) != 0 }

// Count returns the number of nodes.
func (m Mask) Count() int { return bits.OnesCount64(uint64(m)) }

// List returns the nodes in ascending order.
func (m Mask) List() []int {
	var out []int
	for ; m != 0; m &= m - 1 {
		out = append(out, bits.TrailingZeros64(uint64(m)))
	}
	return out
}

// Hint is a set of nodes that has room for a request.
type Hint struct {
	// Nodes is empty if any will do.
	Nodes Mask
	// Preferred is set if fewer nodes would not do even on an idle machine.
	Preferred bool
}

// ListHints returns a hint for each subset of nodes that has room for a request, the narrowest
// first. fits reports whether a subset would have room on an idle machine, and whether it has now.
func ListHints(nodes Mask, fits func(Mask) (ever, now bool)) []Hint {
	var out []Hint
	fewest := nodes.Count()
	for m := nodes; m != 0; m = (m - 1) & nodes {
		ever, now := fits(m)
		if ever {
			fewest = min(fewest, m.Count())
		}
		if now {
			out = append(out, Hint{Nodes: m})
		}
	}
	for i := range out {
		out[i].Preferred = out[i].Nodes.Count() == fewest
	}
	slices.SortFunc(out, func(a, b Hint) int {
		return cmp.Or(cmp.Compare(a.Nodes.Count(), b.Nodes.Count()), cmp.Compare(a.Nodes, b.Nodes))
	})
	return out
}

// intersectHints returns what each hint of a has in common with each of b, without repetitions.
// Only two preferred hints that agree give a preferred one.
func intersectHints(a, b []Hint) []Hint {
	var out []Hint
	seen := map[Hint]bool{}
	for _, x := range a {
		for _, y := range b {
			h := Hint{Nodes: x.Nodes | y.Nodes, Preferred: x.Preferred && y.Preferred}
			if x.Nodes != 0 && y.Nodes != 0 {
				h = Hint{Nodes: x.Nodes & y.Nodes, Preferred: h.Preferred && x.Nodes == y.Nodes}
				if h.Nodes == 0 {
					continue
				}
			}
			if !seen[h] {
				seen[h] = true
				out = append(out, h)
			}
		}
	}
	return out
}
