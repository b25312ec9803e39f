// Package collect records what a machine's containers write, events and audit lines.
//
// Its invariant: each line is recorded together with the position after it, so a start after a
// stop or a crash goes on with the next line.
package collect

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/logs/record"
	"skein.dev/skein/logs/store"
)

const (
	// Directories are read in rounds. The pause after one is three times as long as it took, within
	// bounds: catching up takes a quarter of a core.
	maxRound = 50 * time.Millisecond
	minPause = 100 * time.Millisecond
	maxPause = time.Second
	// settleAfter is how long the rest of a line is waited for, and the pause before what has
	// failed is tried again.
	settleAfter = 2 * time.Second
	// drainWithin bounds the reading of a pod's logs before the kubelet removes them, and
	// drainQueuedWithin that together with the wait behind other pods.
	drainWithin       = 5 * time.Second
	drainQueuedWithin = 30 * time.Second
)

const unreadWarning = "logs of a pod may be removed before they are recorded"

// Config says what a machine's collectors read.
type Config struct {
	Node member.Name
	// Dir has the kubelet's logs: NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log.
	Dir        string
	Pods       corelisters.PodLister
	Namespaces corelisters.NamespaceLister
	Log        *slog.Logger
}

// Containers records the logs of a machine's containers.
type Containers struct {
	cfg    Config
	drains chan drain
}

type drain struct {
	pod  *corev1.Pod
	done chan struct{}
}

// NewContainers returns a collector that does not run yet.
func NewContainers(c Config) *Containers { return &Containers{cfg: c, drains: make(chan drain)} }

// Drain returns when all that the pod has written is recorded, or after five seconds of reading;
// behind other pods after 30 s at most. The kubelet calls it before it removes log files.
func (c *Containers) Drain(ctx context.Context, pod *corev1.Pod) {
	ctx, cancel := context.WithTimeout(ctx, drainQueuedWithin)
	defer cancel()
	d := drain{pod, make(chan struct{})}
	select {
	case c.drains <- d:
	case <-ctx.Done():
	}
	select {
	case <-d.done:
	case <-ctx.Done():
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		c.cfg.Log.WarnContext(ctx, unreadWarning, "namespace", pod.Namespace, "pod", pod.Name)
	}
}

// directory is the root of the logs, a pod's directory or a container's.
type directory struct {
	name     string
	parent   *directory
	children map[string]*directory
	watch    int
	isDue    bool
	isGone   bool

	pod       *podLogs       // nil in the root
	container *containerLogs // nil but in a container's
}

// tailer is one run of Containers. One goroutine uses it.
type tailer struct {
	Config

	store   *store.Store
	watcher *watcher
	root    *directory
	watched map[int]*directory
	due     []*directory // to be read, in this order
	// postponed are due when settled fires.
	postponed map[*directory]bool
	settled   <-chan time.Time
	buf       []byte
	warnedAt  time.Time
}

// Run records into s until ctx ends. The listers must have synced.
func (c *Containers) Run(ctx context.Context, s *store.Store) {
	w := openWatcher()
	ctx, cancel := context.WithCancel(ctx)
	changes := make(chan []int)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	if w.err == nil {
		defer func() { _ = w.file.Close() }() // only read
		watching.Go(func() { passWatches(ctx, w, changes) })
	}
	t := &tailer{Config: c.cfg, store: s, watcher: w, watched: map[int]*directory{}, postponed: map[*directory]bool{}}
	t.root = &directory{children: map[string]*directory{}}
	if err := t.readDirectory(t.root); err == nil {
		t.removeStaleMarks()
	}
	t.markDue(t.root)
	var pause <-chan time.Time
	for {
		if pause == nil && len(t.due) > 0 {
			pause = time.After(min(max(3*t.readRound(), minPause), maxPause))
		}
		select {
		case <-ctx.Done():
			return
		case <-pause:
			pause = nil
		case watches := <-changes:
			t.markChanged(watches)
		case <-t.settled:
			for d := range t.postponed {
				t.markDue(d)
			}
			clear(t.postponed)
		case d := <-c.drains:
			t.drainPod(d.pod)
			close(d.done)
		}
	}
}

func passWatches(ctx context.Context, w *watcher, changes chan<- []int) {
	for buf := make([]byte, 4096); ; {
		watches, err := w.readWatches(buf)
		if err != nil {
			return
		}
		select {
		case changes <- watches:
		case <-ctx.Done():
			return
		}
	}
}

func (t *tailer) markChanged(watches []int) {
	for _, watch := range watches {
		if d := t.watched[watch]; d != nil {
			t.markDue(d)
		} else if watch == overflow {
			for _, d := range t.watched {
				t.markDue(d)
			}
		}
	}
}

func (t *tailer) markDue(d *directory) {
	if !d.isDue {
		d.isDue, t.due = true, append(t.due, d)
	}
}

func (t *tailer) postponeDirectory(d *directory) {
	if len(t.postponed) == 0 {
		t.settled = time.After(settleAfter)
	}
	t.postponed[d] = true
}

// readRound reads directories that are due, and returns how long that took.
func (t *tailer) readRound() time.Duration {
	began := time.Now()
	for len(t.due) > 0 && time.Since(began) < maxRound {
		d := t.due[0]
		t.due, d.isDue = t.due[1:], false
		if err := t.readDirectory(d); err != nil {
			t.retryLater(d, err)
		}
	}
	return time.Since(began)
}

// retryLater postpones d, and tells why once an hour.
func (t *tailer) retryLater(d *directory, err error) {
	t.postponeDirectory(d)
	if t.warnedAt.IsZero() || time.Since(t.warnedAt) > time.Hour {
		t.warnedAt = time.Now()
		t.Log.Warn("container log collection is falling behind", "err", err)
	}
}

// readDirectory takes note of what is new in d. The watch comes first, so no change is missed;
// without one d is polled.
func (t *tailer) readDirectory(d *directory) error {
	if d.isGone {
		return nil
	}
	dir, err := t.openDirectory(d)
	if isGone(err) && d != t.root {
		t.forgetDirectory(d)
		t.markDue(d.parent) // there may be another of its name
		return nil
	} else if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }() // only read
	delete(t.watched, d.watch)
	var watchErr error
	if d.watch, watchErr = t.watcher.addWatch(dir.Name()); watchErr == nil {
		t.watched[d.watch] = d
	}
	if d.container != nil {
		err = t.readContainer(d, dir)
	} else {
		err = t.readChildren(d, dir)
	}
	if isGone(err) || isGone(watchErr) {
		t.markDue(d)
		return nil
	}
	if watchErr != nil {
		t.retryLater(d, watchErr)
	}
	return err
}

func (t *tailer) openDirectory(d *directory) (*os.File, error) {
	if d == t.root {
		return os.Open(filepath.Clean(t.Dir) + "/.") // it may be a link, which inotify follows only so
	}
	parent, err := t.openDirectory(d.parent)
	if err != nil {
		return nil, err
	}
	defer func() { _ = parent.Close() }() // only read
	return openBelow(parent, d.name, unix.O_DIRECTORY)
}

func (t *tailer) readChildren(d *directory, dir *os.File) error {
	entries, err := dir.ReadDir(-1)
	if err != nil {
		return fmt.Errorf("list logs: %w", err)
	}
	there := map[string]bool{}
	for _, e := range entries {
		if there[e.Name()] = e.IsDir(); e.IsDir() && d.children[e.Name()] == nil {
			t.addDirectory(d, e.Name())
		}
	}
	for name, child := range d.children {
		if !there[name] {
			t.forgetDirectory(child)
		}
	}
	return nil
}

// addDirectory begins to follow a directory, if it is named as the kubelet does.
func (t *tailer) addDirectory(parent *directory, name string) {
	d := &directory{name: name, parent: parent, pod: parent.pod}
	if parent == t.root {
		d.pod, d.children = parsePodLogs(name, t.store.Mark(t.Node, podMark+name)), map[string]*directory{}
	} else {
		d.container = d.pod.openContainer(name)
	}
	if d.pod == nil || parent != t.root && d.container == nil {
		return
	}
	t.describePod(d.pod, nil)
	parent.children[name] = d
	t.markDue(d)
}

func (t *tailer) forgetDirectory(d *directory) {
	for _, child := range d.children {
		t.forgetDirectory(child)
	}
	d.isGone = true
	delete(d.parent.children, d.name)
	delete(t.watched, d.watch)
	if d.container != nil {
		t.endLines(d)
	} else {
		t.store.Append(t.Node, &record.Batch{}, store.Marks{podMark + d.name: ""})
	}
}

// removeStaleMarks forgets the pods whose logs were removed while nobody looked.
func (t *tailer) removeStaleMarks() {
	stale := store.Marks{}
	for key := range t.store.SavedMarks() {
		if name, ok := strings.CutPrefix(key, podMark); ok && t.root.children[name] == nil {
			stale[key] = ""
		}
	}
	t.store.Append(t.Node, &record.Batch{}, stale)
}

// drainPod reads all of a pod's logs now, and has them written soon.
func (t *tailer) drainPod(pod *corev1.Pod) {
	began := time.Now()
	_ = t.readDirectory(t.root) // what fails here has failed in a round, too
	d := t.root.children[pod.Namespace+"_"+pod.Name+"_"+string(pod.UID)]
	if d == nil {
		return
	}
	t.describePod(d.pod, pod)
	_ = t.readDirectory(d)
	var failure error
	behind := slices.Collect(maps.Values(d.children))
	for len(behind) > 0 && time.Since(began) < drainWithin {
		behind = slices.DeleteFunc(behind, func(child *directory) bool { // a turn for each
			err := t.readDirectory(child)
			failure = errors.Join(failure, err)
			return err != nil || !child.container.isBehind || child.isGone
		})
	}
	for _, child := range d.children {
		t.endLines(child)
	}
	if len(behind) > 0 || failure != nil {
		t.Log.Warn(unreadWarning, "namespace", pod.Namespace, "pod", pod.Name, "err", failure)
	}
	t.store.FlushSoon()
}
