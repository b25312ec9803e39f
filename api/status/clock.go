package status

import (
	"fmt"
	"time"

	"skein.dev/skein/api/member"
)

// findClockTrouble returns the trouble of a peer with whose clock no majority of those that
// answer agrees. Of two that differ both have it: nobody can tell which is right.
func (m *Mesh) findClockTrouble(p *Peer) []Trouble {
	if p.Clock.IsZero() {
		return nil
	}
	var differing *Peer
	lead := 0 // of those that agree, itself included
	for i := range m.Peers {
		switch other := &m.Peers[i]; {
		case other.Clock.IsZero():
		case p.Clock.Sub(other.Clock).Abs() <= member.MaxClockSkew:
			lead++
		default:
			lead, differing = lead-1, other
		}
	}
	if lead > 0 || differing == nil {
		return nil
	}
	apart, way := p.Clock.Sub(differing.Clock), "ahead of"
	if apart < 0 {
		way = "behind"
	}
	return []Trouble{{
		ClockWrong,
		fmt.Sprintf("its clock is %v %s that of %s: they may reject each other's tokens and certificates", apart.Abs().Round(time.Second), way, differing.Name),
		"`timedatectl set-ntp true`" + p.onThisPeer(),
	}}
}
