package kubelet

import (
	"context"
	"io/fs"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/pressure"
)

const (
	surveyWorkers = 4
	// surveyWait bounds how long the node's status, and evictions for memory, wait for a survey.
	surveyWait = time.Second
	// A pod may take half of what is left of surveyTime, and minPodTime in any case: those with millions of
	// files neither leave others unmeasured nor put off the eviction.
	surveyTime, minPodTime = time.Minute, time.Second
	// maxSurveyAge is reached when another resource was shorter meanwhile.
	maxSurveyAge = 5 * time.Minute
)

// diskSurvey measures the files of all pods beside the node's loop.
type diskSurvey struct {
	resource  corev1.ResourceName
	startedAt time.Time
	cancel    context.CancelFunc
	done      chan struct{}                  // closed when used is final
	used      map[types.UID]map[string]int64 // as readRuntimeUsage returns it
}

// pollSurvey returns a survey that began within the shortage, once. It returns nil while that is under way,
// which ends with ctx.
func (r *evictionManager) pollSurvey(ctx context.Context, short pressure.Short, workers map[types.UID]*podWorker) *diskSurvey {
	s, signal := r.survey, short.Threshold.Signal
	if s == nil || s.resource != signal.Resource() || s.startedAt.Before(short.Since) || time.Since(s.startedAt) > maxSurveyAge {
		r.stopSurvey()
		s = r.startSurvey(ctx, signal, workers)
		r.survey = s
	}
	select {
	case <-s.done:
		if r.stopSurvey(); ctx.Err() == nil { // else it was cut short
			return s
		}
	case <-time.After(surveyWait):
	}
	return nil
}

func (r *evictionManager) startSurvey(ctx context.Context, signal pressure.Signal, workers map[types.UID]*podWorker) *diskSurvey {
	s := &diskSurvey{resource: signal.Resource(), startedAt: time.Now(), done: make(chan struct{}), used: map[types.UID]map[string]int64{}}
	ctx, s.cancel = context.WithCancel(ctx)
	go func() {
		defer close(s.done)
		var pods errgroup.Group
		pods.SetLimit(surveyWorkers)
		for uid, w := range workers {
			used := map[string]int64{}
			s.used[uid] = used
			pods.Go(func() error {
				ctx, cancel := context.WithTimeout(ctx, max((surveyTime-time.Since(s.startedAt))/2, minPodTime))
				defer cancel()
				used[""] = r.measureDiskUsage(ctx, w, signal)
				return nil
			})
		}
		_ = pods.Wait() // none fails
	}()
	return s
}

// stopSurvey ends the survey, if there is one, and forgets it.
func (r *evictionManager) stopSurvey() {
	if r.survey != nil {
		r.survey.cancel()
		<-r.survey.done
		r.survey = nil
	}
}

// measureDiskUsage returns the bytes, or inodes, that a pod has on disk:
// writable layers, logs and emptyDir volumes.
func (r *evictionManager) measureDiskUsage(ctx context.Context, w *podWorker, signal pressure.Signal) int64 {
	inodes := signal.Resource() != corev1.ResourceEphemeralStorage
	sum := int64(0)
	if l, err := r.k.runtime.ListContainerStats(ctx, &runtimeapi.ListContainerStatsRequest{
		Filter: &runtimeapi.ContainerStatsFilter{LabelSelector: map[string]string{cri.LabelPodUID: string(w.uid)}},
	}); err == nil {
		mountinfo := readLine("/proc/self/mountinfo")
		for _, c := range l.Stats {
			bytes, files := measureDir(ctx, findWritableLayer(mountinfo, c.GetAttributes().GetId())) // the runtime's figures may be old
			if inodes {
				sum += max(files, int64(c.GetWritableLayer().GetInodesUsed().GetValue()))
			} else {
				sum += max(bytes, int64(c.GetWritableLayer().GetUsedBytes().GetValue()))
			}
		}
	}
	for _, dir := range []string{
		r.k.specNode().PodLogDir(w.currentPod()), filepath.Join(r.k.volumes.PodDir(w.uid), "volumes", "kubernetes.io~empty-dir"),
	} {
		bytes, files := measureDir(ctx, dir)
		if inodes {
			sum += files
		} else {
			sum += bytes
		}
	}
	return sum
}

// measureDir counts bytes and files below dir on dir's own file system. Files
// that vanish meanwhile are not counted.
func measureDir(ctx context.Context, dir string) (bytes, files int64) {
	var root *syscall.Stat_t
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if ctx.Err() != nil {
			return fs.SkipAll
		}
		if err != nil {
			return nil //nolint:nilerr // it has vanished
		}
		info, err := d.Info()
		if err != nil {
			return nil //nolint:nilerr // it has vanished since its directory was read
		}
		st, ok := info.Sys().(*syscall.Stat_t)
		switch {
		case !ok:
			return nil
		case root == nil:
			root = st
		case st.Dev != root.Dev && d.IsDir():
			return fs.SkipDir // a volume in memory takes no disk
		}
		files++
		bytes += st.Blocks * 512
		return nil
	})
	return bytes, files
}
