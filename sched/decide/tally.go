package decide

import (
	"maps"
	"slices"
)

// topologyDomain is a topology key with one of its values.
type topologyDomain struct{ key, value string }

// domainCounts sums up something by topology domain. The zero value is empty.
type domainCounts struct {
	byDomain map[topologyDomain]int // none is 0
	keys     []string               // of all domains that it has had
	total    int
}

func (c *domainCounts) addToDomain(at topologyDomain, amount int) {
	if amount == 0 {
		return
	}
	if c.byDomain == nil {
		c.byDomain = map[topologyDomain]int{}
	}
	if !slices.Contains(c.keys, at.key) {
		c.keys = append(c.keys, at.key)
	}
	c.total += amount
	if c.byDomain[at] += amount; c.byDomain[at] == 0 {
		delete(c.byDomain, at)
	}
}

// addAtNode adds to the node's domain of a key, if it has that label.
func (c *domainCounts) addAtNode(n *Node, key string, amount int) {
	if value, ok := n.findLabel(key); ok {
		c.addToDomain(topologyDomain{key, value}, amount)
	}
}

// sumAtNode returns the sum of all domains that the node is in.
func (c *domainCounts) sumAtNode(n *Node) (sum int) {
	for _, key := range c.keys {
		if value, ok := n.findLabel(key); ok {
			sum += c.byDomain[topologyDomain{key, value}]
		}
	}
	return sum
}

// nodeCounter adds to c sign times what a node contributes. It goes by the node alone.
type nodeCounter func(c *domainCounts, n *Node, sign int)

// countDifference returns what a copy's pods change in the counts of its snapshot: nothing, if n is the snapshot's own.
func (count nodeCounter) countDifference(n *Node) domainCounts {
	if n.original == nil {
		return domainCounts{}
	}
	c := &domainCounts{}
	count(c, n.original, -1)
	count(c, n, 1)
	return *c
}

// tally is a count over all nodes that is kept for the next pod with the same question.
type tally struct {
	domainCounts

	nodes  []*Node // those that are counted
	edits  int     // of the cluster, up to their snapshot
	usedAt int
}

// tallies are shared by the snapshots of a cluster, as long as its namespaces stay the same.
type tallies struct {
	bySignature map[signature]*tally
	uses        int
	sweptAt     int // the edits at which stale ones were last dropped
	counted     int // nodes, ever: the work that tests watch
}

// signature names a question: counters of one signature count the same.
type signature struct{ kind, of string }

const maxTallies = 256

// countDomains returns the sum of count over all nodes, which is valid until another snapshot is asked. It counts only
// the nodes that are others than when the signature was last asked: nodes are immutable, so that takes no
// knowledge of what has changed, and works for any two snapshots.
func (s *Snapshot) countDomains(sig signature, count nodeCounter) *domainCounts {
	all := s.tallies
	all.dropStale(s)
	sig.of = shortenKey(sig.of)
	t := all.bySignature[sig]
	if t == nil {
		t = &tally{}
		all.makeRoom()
		all.bySignature[sig] = t
	}
	all.uses++
	was := t.nodes
	delete(all.bySignature, sig) // a panic leaves none half counted
	for i := range max(len(was), len(s.nodes)) {
		if i < len(was) && i < len(s.nodes) && was[i] == s.nodes[i] {
			continue
		}
		if i < len(was) {
			count(&t.domainCounts, was[i], -1)
		}
		if i < len(s.nodes) {
			count(&t.domainCounts, s.nodes[i], 1)
		}
		all.counted++
	}
	t.nodes, t.edits, t.usedAt, all.bySignature[sig] = s.nodes, s.edits, all.uses, t
	return &t.domainCounts
}

// dropStale drops, now and then, the tallies that would save little and keep many old nodes in memory.
func (all *tallies) dropStale(s *Snapshot) {
	if s.edits-all.sweptAt > len(s.nodes) {
		all.sweptAt = s.edits
		maps.DeleteFunc(all.bySignature, func(_ signature, t *tally) bool { return s.edits-t.edits > 2*len(s.nodes) })
	}
}

// makeRoom drops the tally that was used least lately, if there are too many.
func (all *tallies) makeRoom() {
	if all.bySignature == nil {
		all.bySignature = map[signature]*tally{}
	}
	if len(all.bySignature) < maxTallies {
		return
	}
	oldest, usedAt := signature{}, all.uses
	for sig, t := range all.bySignature {
		if t.usedAt <= usedAt {
			oldest, usedAt = sig, t.usedAt
		}
	}
	delete(all.bySignature, oldest)
}

// encodeSignature returns bytes that differ if the API's message does.
func encodeSignature(message interface{ Marshal() ([]byte, error) }) string {
	b, _ := message.Marshal() // generated code has no error to return
	return string(b)
}
