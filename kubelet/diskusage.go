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
	// podSurveyTimeout is each pod's own: one with millions of files must not leave others unmeasured.
	podSurveyTimeout = time.Minute
)

// diskSurvey measures the files of all pods, which may take minutes.
type diskSurvey struct {
	resource corev1.ResourceName

	done    chan struct{} // closed when the fields below are final
	used    map[types.UID]map[string]int64
	endedAt time.Time
}

// pollDiskUsage returns what each pod has on disk, under the key "". While that is being measured, which ends with
// ctx, it returns nil.
func (r *evictionManager) pollDiskUsage(ctx context.Context, signal pressure.Signal, workers map[types.UID]*podWorker) map[types.UID]map[string]int64 {
	for {
		if r.survey == nil {
			r.survey = r.startSurvey(ctx, signal, workers)
		}
		s := r.survey
		select {
		case <-s.done:
		case <-time.After(surveyWait):
			return nil
		}
		// One that nobody has waited for is of an earlier shortage.
		if r.survey = nil; s.resource == signal.Resource() && time.Since(s.endedAt) < 3*nodePeriod {
			return s.used
		}
	}
}

func (r *evictionManager) startSurvey(ctx context.Context, signal pressure.Signal, workers map[types.UID]*podWorker) *diskSurvey {
	s := &diskSurvey{resource: signal.Resource(), done: make(chan struct{}), used: map[types.UID]map[string]int64{}}
	go func() {
		defer close(s.done)
		var pods errgroup.Group
		pods.SetLimit(surveyWorkers)
		for uid, w := range workers {
			used := map[string]int64{}
			s.used[uid] = used
			pods.Go(func() error {
				ctx, cancel := context.WithTimeout(ctx, podSurveyTimeout)
				defer cancel()
				used[""] = r.measureDiskUsage(ctx, w, signal)
				return nil
			})
		}
		_ = pods.Wait() // none fails
		s.endedAt = time.Now()
	}()
	return s
}

// waitForSurvey returns when no survey is under way.
func (r *evictionManager) waitForSurvey() {
	if r.survey != nil {
		<-r.survey.done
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
			return nil //nolint:nilerr // likewise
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
