package kubelet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/lifecycle"
)

// logLimits are the size at which a container's log is rotated, and how many files of
// it there may be.
type logLimits struct {
	bytes int64
	files int
}

// rotateLogs rotates the logs of running containers until ctx ends.
func (k *Kubelet) rotateLogs(ctx context.Context) {
	limits, tick := k.cfg.logLimits(), time.NewTicker(k.cfg.Settings.ContainerLogMonitorInterval.Duration)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		for path, id := range k.runningContainerLogs() {
			if err := limits.rotateIfLarge(ctx, k.runtime, path, id); err != nil {
				k.log.WarnContext(ctx, "cannot rotate container log", "path", path, "err", err)
			}
		}
		if err := removeDeadLinks(k.cfg.LogLinksDir); err != nil {
			k.log.WarnContext(ctx, "cannot remove links to old logs", "err", err)
		}
	}
}

// rotateIfLarge rotates a log that has reached its maximum size. If the file is
// missing, an earlier kubelet ended between renaming it and telling the
// runtime, which then still writes to the renamed file; so the runtime is told
// now.
func (l logLimits) rotateIfLarge(ctx context.Context, r *cri.Client, path, id string) error {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		if _, err := r.ReopenContainerLog(ctx, &runtimeapi.ReopenContainerLogRequest{ContainerId: id}); err != nil && !cri.IsNotFound(err) {
			return fmt.Errorf("reopen log: %w", err)
		}
		return nil
	case err != nil:
		return fmt.Errorf("stat log: %w", err)
	case info.Size() < l.bytes:
		return nil
	}
	return rotateLog(ctx, r, path, id, l.files)
}

// runningContainerLogs returns the log files of running containers with the containers'
// ids.
func (k *Kubelet) runningContainerLogs() map[string]string {
	n := k.specNode()
	out := map[string]string{}
	for _, w := range k.workers.listWorkers() {
		w.mu.Lock()
		for _, c := range w.containers {
			if c.State == lifecycle.Running {
				out[filepath.Join(n.PodLogDir(w.pod), c.Name, strconv.Itoa(c.Attempt)+".log")] = c.ID
			}
		}
		w.mu.Unlock()
	}
	return out
}

// keepLogs returns when log files of the pod may be removed.
func (w *podWorker) keepLogs(ctx context.Context, pod *corev1.Pod) {
	if w.k.cfg.KeepLogs != nil {
		w.k.cfg.KeepLogs(ctx, pod)
	}
}

// removeOldLogs removes the logs and termination messages of a container's
// earlier attempts, except those of the last one before attempt: these are
// still shown by kubectl logs --previous.
func (w *podWorker) removeOldLogs(ctx context.Context, pod *corev1.Pod, name string, attempt int) error {
	if attempt > 1 {
		w.keepLogs(ctx, pod)
	}
	logs, messages := filepath.Join(w.k.specNode().PodLogDir(pod), name), w.terminationMessageDir(pod, name)
	for _, dir := range []string{logs, messages} {
		entries, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("list old logs: %w", err)
		}
		for _, e := range entries {
			number, _, _ := strings.Cut(strings.TrimPrefix(e.Name(), messagePrefix), ".")
			if n, err := strconv.Atoi(number); err != nil || n >= attempt-1 {
				continue
			}
			if err := os.Remove(filepath.Join(dir, e.Name())); err != nil {
				return fmt.Errorf("remove old log: %w", err)
			}
		}
	}
	return nil
}

// rotateLog renames a log, makes the runtime open a new one, and removes the
// oldest files until only the given number is left.
func rotateLog(ctx context.Context, r *cri.Client, path, id string, files int) error {
	aside := path + "." + time.Now().UTC().Format("20060102-150405.000")
	if err := os.Rename(path, aside); err != nil {
		return fmt.Errorf("move log aside: %w", err)
	}
	if _, err := r.ReopenContainerLog(ctx, &runtimeapi.ReopenContainerLogRequest{ContainerId: id}); err != nil {
		// The runtime still writes to the renamed file: give it its name back.
		return errors.Join(fmt.Errorf("reopen log: %w", err), os.Rename(aside, path))
	}
	old, err := filepath.Glob(path + ".*")
	if err != nil {
		return fmt.Errorf("list old logs: %w", err)
	}
	slices.Sort(old) // the names sort by time
	for _, p := range old[:max(0, len(old)-(files-1))] {
		if err := os.Remove(p); err != nil {
			return fmt.Errorf("remove old log: %w", err)
		}
	}
	return nil
}
