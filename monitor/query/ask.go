package query

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/member"
	"skein.dev/skein/monitor/store"
)

// For how long a machine is waited for: about the last hours, and about more.
const (
	shortWait, longWait = 5 * time.Second, 20 * time.Second
	shortSpan           = 3 * time.Hour
	// workerGrace is for how long workers are waited for after twice the time that the full peers,
	// which have their copies, have taken.
	workerGrace = time.Second
)

var errSkipped = errors.New("skipped because it was too slow for a recent query")

func (v *View) chooseWait(ctx context.Context, selectors []store.Selector) time.Duration {
	wait := shortWait
	if slices.ContainsFunc(selectors, func(s store.Selector) bool { return s.MaxTime-s.MinTime > shortSpan.Milliseconds() }) {
		wait = longWait
	}
	if deadline, ok := ctx.Deadline(); ok && v.asker != store.User {
		wait = min(wait, time.Until(deadline)*2/3) // a machine that hangs leaves time to go on without it
	}
	return wait
}

// askMachines is Gather, without the machines that have been late, and with less patience for workers.
func (v *View) askMachines(ctx context.Context, wait time.Duration, question []byte, read func(member.Peer, io.Reader) error) []history.Failure {
	var skipped []history.Failure
	isWorker := map[member.Name]bool{} // of those that are asked
	fullPeers := 0
	for _, p := range v.listMachines() {
		if isLive(p) && v.stalls.isSkipped(v.Namespace, p.Name) {
			skipped = append(skipped, history.Failure{Machine: p.Name, Err: errSkipped})
		} else if isWorker[p.Name] = p.Worker; !p.Worker {
			fullPeers++
		}
	}
	gather := func(ctx context.Context, workers bool) []history.Failure {
		some := *v.Mesh
		some.HasNode = func(name member.Name) bool { is, isAsked := isWorker[name]; return isAsked && is == workers }
		return some.Gather(ctx, store.SelectPath, question, read)
	}
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	forWorkers, giveUp := context.WithCancelCause(waiting)
	defer giveUp(nil)
	var ofWorkers []history.Failure
	var asking sync.WaitGroup
	asking.Go(func() { ofWorkers = gather(forWorkers, true) })
	began := time.Now()
	ofFullPeers := gather(waiting, false)
	if v.Mesh.Copies > 1 {
		grace := time.AfterFunc(workerGrace+time.Since(began), func() { giveUp(context.DeadlineExceeded) })
		defer grace.Stop()
	}
	asking.Wait()
	failures := slices.Concat(ofFullPeers, ofWorkers)
	if ctx.Err() != nil || forWorkers.Err() == nil {
		return append(failures, skipped...)
	}
	// A user rather waits for a full peer. If none has answered, the question was too hard.
	skipsFullPeers := v.asker != store.User && len(ofFullPeers) < fullPeers
	for _, f := range failures {
		if (isWorker[f.Machine] || skipsFullPeers) && (errors.Is(f.Err, context.DeadlineExceeded) || errors.Is(f.Err, context.Canceled)) {
			v.stalls.noteLate(v.Namespace, f.Machine)
		}
	}
	return append(failures, skipped...)
}

func (v *View) listMachines() []member.Peer {
	return slices.DeleteFunc(v.Mesh.View.Peers(), func(p member.Peer) bool { return !v.Mesh.HasNode(p.Name) })
}

func isLive(p member.Peer) bool { return p.State == member.Alive || p.State == member.Suspect }

// isPartial reports whether an answer lacks what is being recorded: most full peers are missing, so
// that this one may be cut off, or a machine that lives is, and its copy too.
func isPartial(machines []member.Peer, failures []history.Failure, hasCopies bool) bool {
	isMissing := map[member.Name]bool{}
	for _, f := range failures {
		isMissing[f.Machine] = true
	}
	fullPeers, missing := 0, 0
	for _, p := range machines {
		if !p.Worker {
			fullPeers++
		}
		if !isMissing[p.Name] {
			continue
		}
		if !p.Worker {
			missing++
		}
		// No worker alone can make it so.
		if isLive(p) && (!hasCopies && !p.Worker || hasCopies && isMissing[history.ChooseHolder(p, machines)]) {
			return true
		}
	}
	return 2*missing > fullPeers
}
