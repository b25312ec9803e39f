package kubelet

import (
	"context"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/nodestatus"
	"skein.dev/skein/kubelet/pressure"
)

// evictionManager watches the node's free memory, disk and process ids, sets
// the pressure conditions, and frees resources when one runs short. The node
// syncer's goroutine calls observeSignals and reclaimResources; no other may.
type evictionManager struct {
	k             *Kubelet
	thresholds    []pressure.Threshold
	monitor       pressure.Monitor
	images        pressure.Images
	imagesReadAt  time.Time  // the last image garbage collection
	lastEvicted   *podWorker // nil if none has been evicted
	lastEvictedAt time.Time
	survey        *diskSurvey // under way or not yet read; else nil
	hasSpare      bool        // the spare file has been made
	podsLimited   bool        // all pods together have their limits
	// sparesPods is set while pods that were started without a common limit do not fit into
	// it: an upgrade must not end them. Only the machine's own memory counts then.
	sparesPods bool

	mu         sync.Mutex // guards the fields below
	conditions []corev1.NodeConditionType
	// imageDir is the runtime's image directory, "" until the runtime has told
	// it. Only the node syncer's goroutine writes it.
	imageDir string
}

// newEvictionManager checks the thresholds in the configuration.
func newEvictionManager(k *Kubelet) (*evictionManager, error) {
	thresholds, err := pressure.ListThresholds(&k.cfg.Settings)
	monitor := pressure.Monitor{Transition: k.cfg.Settings.EvictionPressureTransitionPeriod.Duration}
	return &evictionManager{k: k, thresholds: thresholds, monitor: monitor}, err
}

// nodeConditions returns the pressure conditions that are true now.
func (r *evictionManager) nodeConditions() []corev1.NodeConditionType {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.conditions
}

// observeSignals measures the node, updates the pressure conditions, and
// returns the signals below their thresholds. It also collects unused images
// once a minute, if the runtime answers.
func (r *evictionManager) observeSignals(ctx context.Context, runtimeAnswers bool) []pressure.Short {
	now := time.Now()
	if runtimeAnswers && (r.imageDir == "" || now.Sub(r.imagesReadAt) > time.Minute) {
		r.imagesReadAt = now
		r.collectImageGarbage(ctx, now)
	}
	if err := r.limitAllPods(); err != nil {
		r.k.log.DebugContext(ctx, "cannot apply the limits for all pods", "err", err)
	}
	signals := r.readSignals()
	short := r.monitor.Observe(r.thresholds, now, signals)
	under := r.monitor.Conditions(now)
	if len(short) == 0 {
		r.keepSpareSpace(ctx, signals[pressure.NodeDisk])
	}
	r.mu.Lock()
	before := r.conditions
	r.conditions = under
	r.mu.Unlock()
	for _, e := range nodestatus.PressureEvents(r.k.cfg.NodeName, before, under) {
		r.recordNodeEvent(e)
		r.k.log.InfoContext(ctx, "node pressure changed", "status", e.Reason)
	}
	return short
}

// hastyPeriod is the shortest wait between two observations.
const hastyPeriod = time.Second

// chooseWait returns the time until the next observation: the node's period, or less while a
// resource is being used up or freed.
func (r *evictionManager) chooseWait() time.Duration {
	if r.survey != nil || r.isEvicting(podCleanupTimeout) {
		return hastyPeriod
	}
	return max(r.monitor.TimeLeft(nodePeriod), hastyPeriod)
}

// recordNodeEvent records an event about the Node.
func (r *evictionManager) recordNodeEvent(e nodestatus.Event) {
	// Kubelets' events have the node's name as its UID, and kubectl describe looks for that.
	ref := &corev1.ObjectReference{Kind: "Node", APIVersion: "v1", Name: r.k.cfg.NodeName, UID: types.UID(r.k.cfg.NodeName)}
	r.k.cfg.Kit.Recorder.Eventf(ref, nil, e.Type, e.Reason, "Watching", "%s", e.Message)
}

// readSignals measures what the node has left. A signal that cannot be read is
// missing from the result and so never counts as short.
func (r *evictionManager) readSignals() map[pressure.Signal]pressure.Sample {
	out := map[pressure.Signal]pressure.Sample{}
	if total, available := readMemory(); total > 0 {
		out[pressure.Memory] = pressure.Sample{Available: available, Capacity: total}
	}
	if s, ok := r.readPodsMemory(); ok {
		out[pressure.PodsMemory] = s
	}
	disk := func(dir string, bytes, inodes pressure.Signal) {
		var st syscall.Statfs_t
		if dir == "" || syscall.Statfs(dir, &st) != nil {
			return
		}
		out[bytes] = pressure.Sample{Available: int64(st.Bavail) * st.Bsize, Capacity: int64(st.Blocks) * st.Bsize}
		out[inodes] = pressure.Sample{Available: int64(st.Ffree), Capacity: int64(st.Files)}
	}
	disk(r.k.cfg.RootDir, pressure.NodeDisk, pressure.NodeInodes)
	disk(r.imageDir, pressure.ImageDisk, pressure.ImageInodes)
	var info syscall.Sysinfo_t
	if most, err := strconv.ParseInt(readLine("/proc/sys/kernel/pid_max"), 10, 64); err == nil && syscall.Sysinfo(&info) == nil {
		out[pressure.PIDs] = pressure.Sample{Available: most - int64(info.Procs), Capacity: most}
	}
	return out
}

// readMemory returns the machine's memory and how much of it is available, in
// bytes.
func readMemory() (total, available int64) {
	b, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		return 0, 0
	}
	for l := range strings.SplitSeq(string(b), "\n") {
		f := strings.Fields(l)
		if len(f) < 2 || f[0] != "MemTotal:" && f[0] != "MemAvailable:" {
			continue
		}
		n, err := strconv.ParseInt(f[1], 10, 64)
		if err != nil {
			return 0, 0
		}
		if f[0] == "MemAvailable:" {
			return total, n << 10 // the third line of the file
		}
		total = n << 10
	}
	return 0, 0
}

// collectImageGarbage records which images are in use, and removes unused ones
// when their disk is fuller than the high threshold (upstream: image garbage
// collection).
func (r *evictionManager) collectImageGarbage(ctx context.Context, now time.Time) {
	readCtx, cancel := context.WithTimeout(ctx, checkWait) // the node's status waits for it
	defer cancel()
	info, err := r.k.runtime.Images.ImageFsInfo(readCtx, &runtimeapi.ImageFsInfoRequest{})
	if err != nil {
		return // the Ready condition reports a runtime that does not respond
	}
	if fs := info.GetImageFilesystems(); len(fs) > 0 {
		r.mu.Lock()
		r.imageDir = fs[0].GetFsId().GetMountpoint()
		r.mu.Unlock()
	}
	all, err := r.listImages(readCtx)
	if err != nil {
		return
	}
	r.images.Record(all, now)
	there := map[string]bool{}
	for _, i := range all {
		there[i.ID] = true
	}
	if err := r.k.images.Forget(now, there); err != nil {
		r.k.log.WarnContext(ctx, "cannot write image pull records", "err", err)
	}
	ctx, cancelRemoval := context.WithTimeout(ctx, time.Minute)
	defer cancelRemoval()
	if r.removeUnusedImages(ctx, r.images.Expired(all, now), now, math.MaxInt64) > 0 {
		return // the next collection sees what is left
	}
	disk := r.readSignals()[pressure.ImageDisk]
	need := r.images.Policy.BytesToFree(disk)
	if need <= 0 {
		return
	}
	if freed := r.removeUnusedImages(ctx, all, now, need); freed < need {
		r.recordNodeEvent(nodestatus.Event{Type: corev1.EventTypeWarning, Reason: "FreeDiskSpaceFailed", Message: fmt.Sprintf(
			"Insufficient free disk space on the node's image filesystem (%d%% of %d bytes used). Failed to free sufficient space by deleting unused images (freed %d bytes).",
			100-disk.Available*100/disk.Capacity, disk.Capacity, freed)})
	}
}

// listImages returns the node's images and marks those that a container uses.
func (r *evictionManager) listImages(ctx context.Context) ([]pressure.Image, error) {
	images, err := r.k.runtime.Images.ListImages(ctx, &runtimeapi.ListImagesRequest{})
	if err != nil {
		return nil, fmt.Errorf("list images: %w", err)
	}
	// Containers of other nodes count too: peers may share a runtime.
	containers, err := r.k.runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{})
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", err)
	}
	used := map[string]bool{}
	for _, c := range containers.Containers {
		used[c.GetImage().GetImage()], used[c.ImageRef], used[c.ImageId] = true, true, true
	}
	var out []pressure.Image
	for _, i := range images.Images {
		names := append(append([]string{i.Id}, i.RepoTags...), i.RepoDigests...)
		out = append(out, pressure.Image{
			ID: i.Id, Bytes: int64(i.Size), Pinned: i.Pinned, InUse: slices.ContainsFunc(names, func(n string) bool { return used[n] }),
		})
	}
	return out, nil
}

// removeUnusedImages removes unused images until need bytes are free, and
// returns how many bytes it freed.
func (r *evictionManager) removeUnusedImages(ctx context.Context, all []pressure.Image, now time.Time, need int64) int64 {
	freed := int64(0)
	for _, i := range r.images.Unused(all, now) {
		if freed >= need {
			break
		}
		if _, err := r.k.runtime.Images.RemoveImage(ctx, &runtimeapi.RemoveImageRequest{Image: &runtimeapi.ImageSpec{Image: i.ID}}); err != nil {
			r.k.log.WarnContext(ctx, "cannot remove unused image", "image", i.ID, "err", err)
			continue
		}
		r.k.log.InfoContext(ctx, "unused image removed to free disk space", "image", i.ID, "bytes", i.Bytes)
		freed += i.Bytes
	}
	return freed
}
