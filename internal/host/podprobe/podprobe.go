// Package podprobe checks that pods' traffic works on this machine. It connects two network
// namespaces as pods are connected, and from one of them asks the cluster DNS, the other one, a
// Service and other machines. It does so at the start, after changes of the host's network and on a
// slow timer.
//
// Its invariant: a missing answer counts against the machine only if the machine itself gets one
// at the same moment, and between two rounds nothing of the probe is in the kernel.
package podprobe

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	listers "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/host/podprobe/verdict"
	"skein.dev/skein/network"
)

const (
	// debounce lets a burst of changes end, and the daemon repair what it can, before a round.
	debounce = time.Second
	// restTime is the least time between the rounds of a healthy machine, however often its network changes.
	restTime = 5 * time.Second
	// settleTime lets udev and network managers do to the probe's links what they do to those of
	// pods. The first round does not wait, since Ready waits for it; a second one follows.
	settleTime = 250 * time.Millisecond
	// holdAtMost bounds the time for which a Node that is not Ready yet waits for a first verdict.
	holdAtMost = 20 * time.Second
)

// PodNetwork tells whose network connects new pods; see [network.Network.ConnectsPods].
type PodNetwork interface {
	ConnectsPods() (own, known bool)
}

// Cluster has the fixed facts from which the probe's questions are made.
type Cluster struct {
	// Name is this machine's, and PodCIDRs are its parts of ClusterCIDRs.
	Name                   member.Name
	PodCIDRs, ClusterCIDRs []netip.Prefix
	// DNS are the addresses of the cluster DNS, and Domain is its zone.
	DNS    []netip.Addr
	Domain string
	// APIPort is open on full peers, and GuardPort on all machines.
	APIPort, GuardPort uint16
	// NoMasquerade says that pods keep their addresses when they leave the cluster.
	NoMasquerade bool
}

// Config configures a Probe. Only Off and Log are optional.
type Config struct {
	Cluster

	// Off has the probe do nothing but remove an earlier finding from the Node.
	Off bool
	// Version is the one that this machine's kubelet reports.
	Version string
	Network PodNetwork
	Peers   network.Source
	View    member.View
	// Client reads Nodes, and writes the status of this machine's.
	Client kubernetes.Interface
	// Informers give Nodes and Services.
	Informers informers.SharedInformerFactory
	Log       *slog.Logger
}

// Probe checks pods' traffic in the network namespace of the process.
type Probe struct {
	cfg          Config
	nodeInformer cache.SharedIndexInformer
	nodes        listers.NodeLister
	services     listers.ServiceLister
	changed      chan struct{} // asks for a round
	outdated     chan struct{} // asks for the Node's condition to be compared with the verdict

	mu        sync.Mutex // guards the fields below
	verdict   verdict.Verdict
	restored  bool      // the verdict of an earlier process has been read from the Node
	settled   bool      // a round has found no fault on this machine
	holdUntil time.Time // set when the kubelet first asks
}

// New registers with the informers; it touches nothing else.
func New(c Config) (*Probe, error) {
	if c.Name == "" || c.Network == nil || c.Peers == nil || c.View == nil || c.Client == nil || c.Informers == nil {
		return nil, errors.New("podprobe: Name, Network, Peers, View, Client and Informers are required")
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	core := c.Informers.Core().V1()
	return &Probe{
		cfg: c, nodeInformer: core.Nodes().Informer(), nodes: core.Nodes().Lister(), services: core.Services().Lister(),
		changed: make(chan struct{}, 1), outdated: make(chan struct{}, 1),
	}, nil
}

// NotReady returns why this machine's Node must not be Ready, or nil. A Node that is not Ready yet
// also waits for the first round, so that a broken machine never takes pods. It does not block.
func (p *Probe) NotReady(node *corev1.Node) error {
	if p.cfg.Off {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.holdUntil.IsZero() {
		p.holdUntil = time.Now().Add(holdAtMost)
	}
	v := p.verdict
	if !p.restored {
		v = readFinding(node)
	}
	switch {
	case v.AtFault:
		return errors.New(v.Message)
	case !p.settled && !component.IsReady(node) && time.Now().Before(p.holdUntil):
		return errors.New("checking pod traffic")
	}
	return nil
}

// Run probes and keeps the Node's condition up to date until ctx ends.
func (p *Probe) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	handler, err := p.nodeInformer.AddEventHandler(p.nodeHandler())
	if err != nil {
		return err
	}
	defer p.nodeInformer.RemoveEventHandler(handler) //nolint:errcheck // it is there
	if !pollUntil(ctx, p.nodeInformer.HasSynced) {
		return nil
	}
	if p.cfg.Off {
		p.publishVerdicts(ctx)
		return nil
	}
	tracker := verdict.NewTracker(p.restoreVerdict())
	running.Go(func() { p.publishVerdicts(ctx) })
	if !pollUntil(ctx, func() bool { _, known := p.cfg.Network.ConnectsPods(); return known }) {
		return nil
	}
	running.Go(func() {
		watch, err := openWatch()
		if err == nil {
			err = watch.watchChanges(ctx, func() { wakeReader(p.changed) })
		}
		if err != nil {
			p.cfg.Log.WarnContext(ctx, "cannot watch the host's network; pod traffic is checked only periodically", "err", err)
		}
	})
	for round := 0; ; round++ {
		p.runRound(ctx, tracker, round)
		if round == 0 {
			wakeReader(p.changed)
		}
		if p.waitForRound(ctx, tracker.Pause()) != nil {
			return nil // ctx has ended
		}
	}
}

// restoreVerdict returns the current verdict; in a new process, that which the Node shows.
func (p *Probe) restoreVerdict() verdict.Verdict {
	p.mu.Lock()
	defer p.mu.Unlock()
	if node, err := p.nodes.Get(string(p.cfg.Name)); err == nil && !p.restored {
		p.verdict = readFinding(node)
	}
	p.restored = true
	return p.verdict
}

// waitForRound waits for the pause to end, or for a change of the host's network.
func (p *Probe) waitForRound(ctx context.Context, pause time.Duration) error {
	began, due := time.Now(), time.NewTimer(pause)
	defer due.Stop()
	select {
	case <-ctx.Done():
	case <-due.C:
	case <-p.changed:
		if err := sleep.For(ctx, max(debounce, min(pause, restTime)-time.Since(began))); err != nil {
			return err
		}
	}
	select {
	case <-p.changed: // this round covers it
	default:
	}
	return ctx.Err()
}

// runRound asks all questions once. Ready does not wait for the overlay, since other machines take
// a moment to learn of one that has just joined.
func (p *Probe) runRound(ctx context.Context, tracker *verdict.Tracker, round int) {
	var pl plan
	if own, _ := p.cfg.Network.ConnectsPods(); own {
		pl = makePlan(p.gatherFacts(round))
	}
	pods, err := openPods(pl)
	if err != nil {
		// Without pods nothing is learned. The kubelet reports it if real ones cannot be made either.
		p.cfg.Log.DebugContext(ctx, "cannot set up the pod traffic probe", "err", err)
		var results []verdict.Result
		for _, step := range verdict.Steps() {
			results = append(results, verdict.Result{Step: step, Outcome: verdict.Unknown})
		}
		p.recordResults(ctx, tracker, results)
		return
	}
	defer pods.close()
	if round > 0 && sleep.For(ctx, settleTime) != nil {
		return
	}
	local := pl.askSteps(ctx, pods.client, status.PodDNS, status.PodToPod, status.PodService, status.PodEgress)
	p.recordResults(ctx, tracker, local)
	if hasFailure(local) {
		return // it would fail the overlay too, and say nothing about it
	}
	overlay := pl.askSteps(ctx, pods.client, status.PodOverlay)
	if overlay[0].Outcome == verdict.Failed {
		overlay[0].Outcome = p.assignBlame(ctx, pl.asked)
	}
	p.recordResults(ctx, tracker, overlay)
}

// gatherFacts reads what the questions of a round are made from.
func (p *Probe) gatherFacts(round int) facts {
	f := facts{Cluster: p.cfg.Cluster, round: round, peers: p.cfg.Peers.Peers(), members: p.cfg.View.Peers(), isOwn: isOwnAddress}
	f.service, _ = p.services.Services(corev1.NamespaceDefault).Get("kubernetes") // a new cluster has none yet
	return f
}

// recordResults takes in results, and announces a verdict that has changed.
func (p *Probe) recordResults(ctx context.Context, tracker *verdict.Tracker, results []verdict.Result) {
	if ctx.Err() != nil {
		return // the questions were cut short
	}
	for _, r := range results {
		if r.Outcome != verdict.Passed {
			p.cfg.Log.DebugContext(ctx, "a pod traffic probe got no answer", "step", r.Step, "outcome", r.Outcome)
		}
		tracker.Observe(r, time.Now())
	}
	now := tracker.Verdict()
	p.mu.Lock()
	before := p.verdict
	p.verdict = now
	p.settled = p.settled || !hasFailure(results)
	p.mu.Unlock()
	switch now {
	case before:
		return
	case verdict.Verdict{}:
		p.cfg.Log.InfoContext(ctx, "pod traffic works again")
	default:
		p.cfg.Log.WarnContext(ctx, "pod traffic is failing", "reason", now.Reason(), "finding", now.Message)
	}
	wakeReader(p.outdated)
}

func hasFailure(results []verdict.Result) bool {
	return slices.ContainsFunc(results, func(r verdict.Result) bool { return r.Outcome == verdict.Failed })
}

// wakeReader wakes the reader of a channel of capacity one. It never blocks.
func wakeReader(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// pollUntil waits for something that happens once at the start, and reports false if ctx ends first.
func pollUntil(ctx context.Context, done func() bool) bool {
	for pause := 10 * time.Millisecond; !done(); pause = min(pause+pause/8, time.Second) {
		if sleep.For(ctx, pause) != nil {
			return false
		}
	}
	return true
}
