package decide

// scoreStorageCapacity prefers the nodes of whose free storage the pod's new volumes take the
// smallest share, so that they can grow there (KEP-4049).
func scoreStorageCapacity(_ *Snapshot, p *PodInfo, nodes []*Node, out []int64) bool {
	claims := int64(0)
	for i := range p.UnboundClaims {
		c := &p.UnboundClaims[i]
		if !c.SpaceKnown || len(c.Candidates) > 0 {
			continue
		}
		claims++
		for j, n := range nodes {
			switch free, shape := c.freeBytes(n), p.profile().StorageShape; {
			case free > 0 && shape != nil:
				out[j] += shape.scoreShare(usedShare(c.Bytes, free))
			case free > c.Bytes:
				out[j] += int64(maxScore * (1 - float64(c.Bytes)/float64(free)))
			}
		}
	}
	if claims == 0 {
		return false
	}
	for j := range out {
		out[j] /= claims
	}
	return true
}
