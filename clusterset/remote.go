package clusterset

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	api "skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/quantity"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/clusterset/tunnel"
)

// remote is what the importer knows of one linked mesh. The importer's lock guards it.
type remote struct {
	link
	// entries is its catalog; nil while the mesh is out of reach, and until it has first been read.
	entries map[item]entry
	// current says that the catalog comes from a peer with a quorum.
	current bool
	// reading says that a stream keeps entries up to date. Without one they are believed until trustedUntil.
	reading      bool
	trustedUntil time.Time
	// settled says that the mesh has been read, or has had its time for that.
	settled bool
	// lastCurrent is when current was last true, or else when this peer began to read the mesh.
	lastCurrent time.Time
	// returned is when current became true after the mesh had lost its shares, or else when this peer began to read it.
	returned time.Time
	// heldUntil ends the hold of holdLeavingCopies, however many streams come; zero while there is none.
	heldUntil time.Time
}

// catalogGrace is how long a mesh that is reached may take to send its catalog: another of its peers may
// have to. A new holder of the role waits as long for sessions.
const catalogGrace = 5 * time.Second

func newRemote(l link) *remote {
	return &remote{link: l, lastCurrent: time.Now(), returned: time.Now(), trustedUntil: time.Now().Add(catalogGrace)}
}

// followLinks keeps a remote for each link in force, and reads its catalog, until ctx ends.
func (m *Importer) followLinks(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	readers, router := newDialer(&running), m.links.cfg.Router.tunnel
	for ctx.Err() == nil {
		changed, want := router.Changed(), map[string]func(context.Context){}
		var again <-chan time.Time
		for _, r := range m.updateRemotes(ctx) {
			if routes, _ := router.Routes(); routes[r.Name] != nil && routes[r.Name].Mesh != nil {
				want[r.ID] = func(ctx context.Context) { m.followCatalog(ctx, r) }
			}
			again = time.After(time.Second / 2)
		}
		readers.keepRunning(ctx, want)
		select {
		case <-ctx.Done():
		case <-changed:
		case <-again:
		}
	}
}

// updateRemotes adds and removes remotes as the record says, and drops the catalogs of those that are lost.
func (m *Importer) updateRemotes(ctx context.Context) map[string]*remote {
	inForce, now := map[string]link{}, time.Now()
	for _, l := range m.links.listInForce() {
		inForce[l.Name] = l
	}
	routes, _ := m.links.cfg.Router.tunnel.Routes()
	m.mu.Lock()
	defer m.mu.Unlock()
	changed := m.name != m.links.record.Load().Name
	m.name = m.links.record.Load().Name
	for name, r := range m.remotes {
		if inForce[name].ID != r.ID {
			delete(m.remotes, name)
			changed = true
		}
	}
	for name, l := range inForce {
		r := m.remotes[name]
		if r == nil {
			r, changed = newRemote(l), true
			m.remotes[name] = r
		}
		reached := routes[name] != nil && routes[name].Mesh != nil
		isOverdue := !r.reading && now.After(r.trustedUntil)
		if r.entries != nil && (!reached || isOverdue) || !r.settled && isOverdue {
			m.log.WarnContext(ctx, "linked cluster is unreachable, withdrawing its endpoints", "link", name)
			r.setCatalog(nil, false)
			changed = true
		}
	}
	if changed {
		wakeLoop(m.resync)
	}
	return maps.Clone(m.remotes)
}

func (r *remote) setCatalog(entries map[item]entry, current bool) {
	if r.current {
		r.lastCurrent = time.Now()
	}
	if current && time.Since(r.lastCurrent) > takeoverAfter {
		r.returned = time.Now()
	}
	r.entries, r.current, r.reading, r.settled = entries, current, entries != nil, true
}

// followCatalog reads one stream of a catalog until it ends, or a peer with a quorum could send a better one.
func (m *Importer) followCatalog(ctx context.Context, r *remote) {
	router := m.links.cfg.Router.tunnel
	stream, err := router.Open(r.Name)
	if err != nil {
		return // followLinks sees that too
	}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	context.AfterFunc(ctx, func() { _ = stream.Close() })
	incomplete := time.AfterFunc(time.Minute, cancel)
	defer incomplete.Stop()
	if err = tunnel.WriteMessage(stream, request{Catalog: true}); err == nil {
		err = m.readCatalog(ctx, r, stream, func(current bool) {
			if incomplete.Stop(); !current {
				running.Go(func() { waitForQuorum(ctx, router, r.Name); cancel() })
			}
		})
	}
	if errors.Is(err, errCatalogTooLarge) {
		m.log.ErrorContext(ctx, "rejected the catalog of a linked cluster", "link", r.Name, "err", err)
		_ = sleep.For(ctx, time.Minute) // it would be no smaller
	}
	m.log.DebugContext(ctx, "catalog stream ended", "link", r.Name, "err", err)
}

func waitForQuorum(ctx context.Context, router *tunnel.Router, name string) {
	for ctx.Err() == nil {
		changed := router.Changed()
		if routes, _ := router.Routes(); routes[name] != nil && routes[name].Mesh != nil && routes[name].Mesh.Quorum {
			return
		}
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
}

// readCatalog puts the catalog in force once it is complete, calls completed, and then applies its changes.
func (m *Importer) readCatalog(ctx context.Context, r *remote, from io.Reader, completed func(current bool)) error {
	entries, used, isLive := map[item]entry{}, newBudget(), false
	layout := quantity.NewLayout(reflect.TypeFor[entry]())
	for {
		var raw json.RawMessage
		var e entry
		if err := tunnel.ReadMessage(from, &raw, maxEntry); err != nil {
			return err
		}
		cost := estimateCost(raw)
		if cost > maxEntry {
			return errCatalogTooLarge
		}
		if err := layout.CheckJSON(raw); err != nil { // one that is vast takes minutes to parse
			return fmt.Errorf("decode entry: %w", err)
		}
		if err := json.Unmarshal(raw, &e); err != nil {
			return fmt.Errorf("decode entry: %w", err)
		}
		if e.Complete && !isLive {
			isLive = true
			defer m.holdLeavingCopies(r, entries).Stop()
			m.beginReading(ctx, r, entries, e.Current)
			defer m.endReading(r)
			completed(e.Current)
		}
		if !e.keepCredible(r.link) {
			continue
		}
		if !used.chargeEntry(e, cost) {
			return errCatalogTooLarge
		}
		m.mu.Lock()
		_, had := entries[e.item]
		if entries[e.item] = e; e.isGone() {
			delete(entries, e.item)
		}
		// The former catalog is believed while the next one comes. For the first one all links wait.
		if !isLive && (r.settled || time.Since(r.lastCurrent) < 2*catalogGrace) {
			r.trustedUntil = time.Now().Add(catalogGrace)
		}
		m.mu.Unlock()
		if isLive && (had || !e.isGone()) {
			m.noteChange(e.item)
		}
	}
}

// keepCredible leaves of e what may be believed of that mesh, and reports whether that is anything.
func (e *entry) keepCredible(from link) bool {
	if len(validation.IsDNS1123Label(e.Key.Namespace)) > 0 || len(validation.IsDNS1123Subdomain(e.Key.Name)) > 0 {
		return false
	}
	switch e.Kind {
	case serviceKind:
		if e.Workload = nil; e.Export != nil {
			e.Export = new(e.Export.Distrust(from.Name, from.Ranges))
		}
		return len(validation.IsDNS1123Label(e.Key.Name)) == 0
	case deploymentKind:
		e.Export = nil
		if w := e.Workload; w != nil {
			for _, n := range []*int32{&w.Counts.Replicas, &w.Counts.Available, &w.Counts.Ready, &w.Counts.Updated} {
				*n = min(max(*n, 0), w.Counts.Replicas, 1<<20)
			}
			w.Counts.Available = min(w.Counts.Available, w.Counts.Ready)
			if d := w.Original; d != nil {
				w.Original = &appsv1.Deployment{Spec: d.Spec}
				w.Original.Labels, w.Original.Annotations = d.Labels, d.Annotations
			}
		}
		return true
	}
	return false
}

// maxHandover is the default of a Deployment's progressDeadlineSeconds.
const maxHandover = 10 * time.Minute

// holdLeavingCopies marks as withheld, until the timer fires, the copies that keep their pods only until other meshes
// have theirs. A new stream says nothing of them: it knows only who is named.
func (m *Importer) holdLeavingCopies(r *remote, entries map[item]entry) *time.Timer {
	m.mu.Lock()
	defer m.mu.Unlock()
	var held []item
	for _, obj := range m.links.source.deployments.GetStore().List() {
		d := obj.(*appsv1.Deployment) // no other is in the store
		if d.Labels[api.OriginLabel] != r.Name {
			continue
		}
		weights, _ := api.ParseWeights(d.Annotations[api.ClustersAnnotation]) // if it is wrong, it names nobody
		i := item{deploymentKind, keyOf(d)}
		if _, isTold := entries[i]; !isTold && weights[m.name] == 0 {
			entries[i], held = entry{item: i, Withheld: true}, append(held, i)
		}
	}
	if len(held) == 0 {
		r.heldUntil = time.Time{}
	} else if r.heldUntil.IsZero() {
		r.heldUntil = time.Now().Add(maxHandover)
	}
	return time.AfterFunc(time.Until(r.heldUntil), func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		r.heldUntil = time.Time{}
		for _, i := range held {
			if entries[i].Withheld {
				delete(entries, i)
				m.noteChange(i)
			}
		}
	})
}

func (m *Importer) beginReading(ctx context.Context, r *remote, entries map[item]entry, current bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r.entries == nil {
		m.log.InfoContext(ctx, "received the catalog of a linked cluster", "link", r.Name, "entries", len(entries), "quorum", current)
	}
	r.setCatalog(entries, current)
	wakeLoop(m.resync)
}

func (m *Importer) endReading(r *remote) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r.reading, r.trustedUntil = false, time.Now().Add(catalogGrace)
}
