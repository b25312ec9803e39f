package kubelet

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/fsnotify/fsnotify"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/kubelet/nodestatus"
	"skein.dev/skein/kubelet/staticpod"
)

// staticPods runs the pods of manifests, whether or not the API answers. One goroutine
// owns it, except for mirrors.
type staticPods struct {
	k       *Kubelet
	source  staticpod.Source
	mirrors *mirrorPods
	// startWorker starts a worker's goroutine, and workerEnded is signalled when one returns.
	startWorker func(*podWorker)
	workerEnded chan struct{}

	state    staticState
	saved    []byte          // the state as it is on disk
	told     map[string]bool // the complaints of the last sync
	urlError error           // of the last fetch
}

// staticState is kept on disk. So a restart does not end the pods of a URL that is down,
// and a pod whose manifest has changed meanwhile ends before its successor starts.
type staticState struct {
	Manifests staticpod.Manifests       `json:"manifests,omitempty"`
	Started   map[types.UID]*corev1.Pod `json:"started,omitempty"`
}

func newStaticPods(k *Kubelet) *staticPods {
	s := &k.cfg.Settings
	return &staticPods{
		k: k, mirrors: newMirrorPods(k), workerEnded: make(chan struct{}, 1),
		source: staticpod.Source{
			Node: k.cfg.NodeName, Path: s.StaticPodPath, URL: s.StaticPodURL, Header: s.StaticPodURLHeader, Prepare: k.cfg.PrepareStaticPod,
		},
	}
}

// mirrorWait bounds how long static pods wait for the informers at the start. A pod takes
// over its mirror's status, or it would be unready until it has been probed again.
const mirrorWait = 3 * time.Second

// start gives the static pods their workers, and follows the manifests until ctx ends.
func (s *staticPods) start(ctx context.Context, wg *sync.WaitGroup, synced []cache.InformerSynced) {
	s.startWorker = func(w *podWorker) {
		wg.Go(func() {
			s.k.workers.superviseWorker(ctx, w)
			wakeWaiter(s.workerEnded)
		})
	}
	if err := s.loadState(); err != nil {
		s.k.log.WarnContext(ctx, "cannot read the record of static pods", "err", err)
	}
	if s.source.Path == "" && s.source.URL == "" && len(s.state.Started) == 0 {
		return
	}
	waitCtx, cancel := context.WithTimeout(ctx, mirrorWait)
	cache.WaitForCacheSync(waitCtx.Done(), synced...)
	cancel()
	s.syncPods(ctx, true)
	fetched := make(chan fetchResult)
	if s.source.URL != "" {
		wg.Go(func() { s.pollURL(ctx, fetched) })
	}
	wg.Go(func() { s.followManifests(ctx, fetched) })
}

// wakeWaiter wakes who waits on a channel of capacity one. It never blocks.
func wakeWaiter(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

type fetchResult struct {
	manifests staticpod.Manifests
	err       error
}

func (s *staticPods) pollURL(ctx context.Context, results chan<- fetchResult) {
	for {
		m, err := s.source.FetchURL(ctx)
		select {
		case results <- fetchResult{m, err}:
		case <-ctx.Done():
		}
		if sleep.For(ctx, s.k.cfg.Settings.HTTPCheckFrequency.Duration) != nil {
			return
		}
	}
}

// settlePause is the wait after a change in the directory: editors write a file in steps.
const settlePause = 100 * time.Millisecond

// followManifests syncs the pods whenever something may have changed. The period covers
// what inotify misses: a directory that is made later, and the targets of links.
func (s *staticPods) followManifests(ctx context.Context, fetched <-chan fetchResult) {
	var changes <-chan fsnotify.Event
	var overflows <-chan error
	watcher, err := fsnotify.NewWatcher()
	if err == nil {
		defer watcher.Close()
		changes, overflows = watcher.Events, watcher.Errors
	}
	tick := time.NewTicker(s.k.cfg.Settings.FileCheckFrequency.Duration)
	defer tick.Stop()
	for {
		if err == nil && s.source.Path != "" {
			_ = watcher.Add(s.source.Path) // it may not exist yet
		}
		s.syncPods(ctx, false)
		select {
		case <-ctx.Done():
		case <-changes:
			_ = sleep.For(ctx, settlePause)
		case r := <-fetched:
			s.urlError = r.err
			maps.Copy(s.state.Manifests, r.manifests)
		case <-overflows: //nolint:errcheck // events were lost, so all files are read
		case <-s.workerEnded:
		case <-tick.C:
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// syncPods reads the files, ends the pods that no manifest has any more, and starts those
// whose names are free. resume says that the started pods have no workers yet.
func (s *staticPods) syncPods(ctx context.Context, resume bool) {
	var errs []error
	s.state.Manifests, errs = s.source.ReadFiles(s.state.Manifests)
	wanted, twice := s.state.Manifests.IndexByName()
	for uid, pod := range s.state.Started {
		name := staticpod.NameOf(pod)
		gone := wanted[name] == nil || wanted[name].UID != uid
		switch {
		case resume:
			s.addWorker(pod, gone)
		case !s.k.workers.hasWorker(uid):
			if ctx.Err() == nil { // else it has returned because the kubelet stops
				delete(s.state.Started, uid)
				continue
			}
		case gone:
			s.k.workers.endStaticPod(uid)
		}
		delete(wanted, name)
	}
	for _, pod := range wanted {
		s.state.Started[pod.UID] = pod
	}
	if err := s.saveState(); err != nil { // before they start
		errs = append(errs, err)
	}
	for _, pod := range wanted {
		s.k.log.InfoContext(ctx, "static pod added", "pod", staticpod.NameOf(pod).String())
		s.addWorker(pod, false)
	}
	s.mirrors.setStaticPods(slices.Collect(maps.Values(s.state.Started)))
	if s.urlError != nil {
		errs = append(errs, errors.New("staticPodURL: "+s.urlError.Error()))
	}
	s.reportErrors(ctx, append(errs, twice...))
}

// addWorker starts the worker of a static pod; gone has it end the pod.
func (s *staticPods) addWorker(pod *corev1.Pod, gone bool) {
	if m := s.mirrors.findMirror(pod); m != nil && !hasEnded(m) {
		class := pod.Status.QOSClass // which names its cgroup
		pod = withStatus(pod, &m.Status)
		pod.Status.QOSClass = class
	}
	w := newPodWorker(s.k, pod, false)
	w.gone = gone
	p := s.k.workers
	p.mu.Lock()
	defer p.mu.Unlock()
	p.byUID[w.uid] = w
	s.startWorker(w)
}

// endStaticPod has the worker of a static pod end it.
func (p *podWorkers) endStaticPod(uid types.UID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if w := p.byUID[uid]; w != nil {
		w.updatePod(w.currentPod(), true)
	}
}

// reportErrors tells each complaint once for as long as it lasts, in the log and by an event.
func (s *staticPods) reportErrors(ctx context.Context, errs []error) {
	now := map[string]bool{}
	for _, err := range errs {
		if now[err.Error()] = true; !s.told[err.Error()] && ctx.Err() == nil {
			s.k.log.WarnContext(ctx, "ignoring a static pod manifest", "err", err)
			s.k.evictions.recordNodeEvent(nodestatus.Event{Type: corev1.EventTypeWarning, Reason: "InvalidStaticPod", Message: err.Error()[:min(len(err.Error()), 1024)]})
		}
	}
	s.told = now
}

func (s *staticPods) statePath() string { return filepath.Join(s.k.cfg.RootDir, "static-pods.json") }

func (s *staticPods) loadState() (err error) {
	s.state = staticState{Manifests: staticpod.Manifests{}, Started: map[types.UID]*corev1.Pod{}}
	if s.saved, err = os.ReadFile(s.statePath()); errors.Is(err, os.ErrNotExist) {
		s.saved = []byte("{}")
	} else if err != nil {
		return err
	}
	return json.Unmarshal(s.saved, &s.state)
}

func (s *staticPods) saveState() error {
	raw, err := json.Marshal(s.state)
	if err != nil || bytes.Equal(raw, s.saved) {
		return err
	}
	if err := atomicfile.WriteSynced(s.statePath(), raw, 0o600); err != nil {
		return err
	}
	s.saved = raw
	return nil
}

// withStatus returns a shallow copy of the pod with that status.
func withStatus(pod *corev1.Pod, status *corev1.PodStatus) *corev1.Pod {
	out := *pod
	out.Status = *status
	return &out
}
