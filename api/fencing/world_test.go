package fencing_test

import (
	"fmt"
	"slices"
	"time"

	"skein.dev/skein/api/fencing"
)

// world is a mesh of which one machine may be cut off: the pod "db" runs there or
// elsewhere. All that the store does is one step, as its reads and writes are
// linearizable; everything else may take any time, come late or never.
type world struct {
	now time.Duration // true time

	// The store.
	revision int
	lost     int // revision of the record that the machine is lost; 0: there is none
	pod      pod // the one of that name that the API has

	cut bool // the machine reaches no other

	// The machine, its guard and kubelet. Its clock has another speed.
	speed   float64
	lease   fencing.Lease
	running map[int]bool // pods, by uid, whose processes run
	asks    []ask
	starts  []start
	bound   []int // the last pods that were bound to it

	// The controllers: one has the role, others may not know that they lost it.
	losses []loss
}

type pod struct {
	uid, version int
	elsewhere    bool // bound to another machine, where it runs at once
}

// ask is a request to renew the lease. answered: a peer has found no record.
type ask struct {
	at       fencing.Uptime
	answered bool
}

// start is a kubelet that is about to start a pod.
type start struct {
	uid     int
	term    fencing.Uptime
	written bool // the pod's object has been changed since term began
}

// loss is a controller that wants to replace the pod.
type loss struct {
	revision int           // of the record
	since    time.Duration // by the controller's clock
	seen     pod           // as its informer had it after the wait
	checked  bool          // the record was still there after that
}

const leaseTime = fencing.DefaultTime

func newWorld(speed float64) *world {
	w := &world{speed: speed, revision: 1, pod: pod{uid: 1, version: 1}, running: map[int]bool{}, bound: []int{1}}
	w.kill() // a guard that starts finds nothing
	return w
}

func (w *world) uptime() fencing.Uptime { return fencing.Uptime(float64(w.now) * w.speed) }

// pass lets time go by, but not past the moment at which the guard has killed the pods.
func (w *world) pass(d time.Duration) {
	if !w.lease.Empty {
		latest := time.Duration(float64(w.lease.Until.Add(fencing.KillBudget))/w.speed) - w.now
		if d >= latest {
			w.now += max(latest, 0)
			d -= max(latest, 0)
			w.kill()
		}
	}
	w.now += d
}

// kill ends all pods if the lease has run out.
func (w *world) kill() {
	if !w.lease.Valid(w.uptime()) {
		clear(w.running)
		w.lease.Swept(w.uptime(), true)
	}
}

func (w *world) write() int {
	w.revision++
	return w.revision
}

func (w *world) ask() { w.asks = append(w.asks, ask{at: w.uptime()}) }

// answer has a request answered, whatever that takes.
func (w *world) answer(i int) {
	for !w.asks[i].answered {
		w.read(i)
	}
	w.renew(i)
}

// read is the step of a peer that was asked for a renewal: it reads the record, and
// deletes one that it finds; then it has to read again.
func (w *world) read(i int) {
	if w.lost == 0 {
		w.asks[i].answered = true
		return
	}
	w.lost = 0
	w.write()
}

func (w *world) renew(i int) {
	if !w.asks[i].answered {
		return
	}
	w.lease.Renew(w.asks[i].at, w.uptime(), leaseTime)
	w.asks = slices.Delete(w.asks, i, i+1)
}

// beginStart is the first step of a kubelet that starts a pod, which may long be deleted.
func (w *world) beginStart(uid int) {
	if w.lease.Valid(w.uptime()) {
		w.starts = append(w.starts, start{uid: uid, term: w.lease.Term})
	}
}

// writeStart changes the pod's object; a pod that is gone is not started.
func (w *world) writeStart(i int) {
	if w.pod.uid != w.starts[i].uid || w.pod.elsewhere {
		w.starts = slices.Delete(w.starts, i, i+1)
		return
	}
	w.pod.version = w.write()
	w.starts[i].written = true
}

func (w *world) endStart(i int) {
	s := w.starts[i]
	w.starts = slices.Delete(w.starts, i, i+1)
	if s.written && w.lease.Valid(w.uptime()) && w.lease.Term == s.term {
		w.running[s.uid] = true
	}
}

// finishStart has the newest start go on without a pause.
func (w *world) finishStart() {
	if n := len(w.starts); n > 0 {
		if w.writeStart(n - 1); len(w.starts) == n {
			w.endStart(n - 1)
		}
	}
}

// declare records the loss, or takes note of the record that there is.
func (w *world) declare() {
	if w.lost == 0 {
		w.lost = w.write()
	}
	w.losses = append(w.losses, loss{revision: w.lost, since: w.now})
}

// look has a controller read the pod, if it has waited for long enough.
func (w *world) look(i int) {
	if w.now-w.losses[i].since >= fencing.LossWait(leaseTime) {
		w.losses[i].seen, w.losses[i].checked = w.pod, false
	}
}

// check has a controller that has read the pod read the record, and reports whether it is
// still there. If not, the machine was back in between.
func (w *world) check(i int) bool {
	if w.losses[i].seen.uid == 0 {
		return false
	}
	if w.lost != w.losses[i].revision {
		w.losses = slices.Delete(w.losses, i, i+1)
		return false
	}
	w.losses[i].checked = true
	return true
}

// replace deletes the pod, if it is still as the controller saw it, and runs its successor
// elsewhere.
func (w *world) replace(i int) {
	l := w.losses[i]
	if l.checked && w.pod == l.seen && !w.pod.elsewhere {
		w.pod = pod{uid: w.write(), version: w.revision, elsewhere: true}
	}
}

// move ends the pod elsewhere and binds its successor to the machine.
func (w *world) move() {
	if w.pod.elsewhere {
		w.pod = pod{uid: w.write(), version: w.revision}
		w.bound = append(w.bound[max(0, len(w.bound)-2):], w.pod.uid)
	}
}

// checkSingle fails if two pods of the name run.
func (w *world) checkSingle() error {
	n := len(w.running)
	if w.pod.elsewhere {
		n++
	}
	if n > 1 {
		return fmt.Errorf("%d pods of one name run at %v: %v here, %+v", n, w.now, w.running, w.pod)
	}
	return nil
}
