package gossip

import (
	"skein.dev/skein/api/member"
	"skein.dev/skein/gossip/view"
)

// Workers do not gossip. Each keeps a connection to every full peer, and what becomes of it
// is told here: it counts like gossip's own news, so a worker that was lost is probed before
// it is Dead.

// ReportWorker notes that the worker m has connected to this peer.
func (p *Pool) ReportWorker(m Member) {
	m.Worker = true
	p.queueEvent(view.Joined{Member: m})
}

// ReportWorkerLost notes that the worker's connection has ended without a word.
func (p *Pool) ReportWorkerLost(name member.Name) { p.queueEvent(view.Lost{Name: name}) }

// ReportWorkerStop notes that the worker's daemon of that boot has said why it stops.
func (p *Pool) ReportWorkerStop(name member.Name, boot string, why view.Announcement) {
	p.queueEvent(view.Announced{Name: name, Boot: boot, What: why})
}
