package kubelet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/images"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/spec"
	"skein.dev/skein/kubelet/volume"
)

// startContainer starts one container: it makes the volumes, pulls the image,
// creates the container, starts it and runs its postStart hook. refresh is when
// the volumes are due again.
func (w *podWorker) startContainer(ctx context.Context, pod *corev1.Pod, a lifecycle.Action) (refresh time.Time, failure *lifecycle.Failure) {
	c := spec.Container(pod, a.Name)
	if c == nil {
		return refresh, &lifecycle.Failure{Action: a, Reason: lifecycle.ReasonConfigError, Message: "container is not in the spec"}
	}
	fail := func(reason string, err error) *lifecycle.Failure {
		w.recordFailure(ctx, "Failed", "Starting", prefixStartError(err), c.Name)
		return &lifecycle.Failure{Action: a, Reason: reason, Message: cri.ErrorMessage(err)}
	}
	places, refresh, err := w.ensureVolumes(ctx, pod)
	if err != nil {
		w.recordFailure(ctx, "FailedMount", "Starting", err, c.Name)
		return refresh, &lifecycle.Failure{Action: a, Message: cri.ErrorMessage(err)}
	}
	img, f := w.ensureImage(ctx, pod, c, a)
	if f != nil {
		return refresh, f
	}
	if f := w.ensureImageVolumes(ctx, pod, c, a, places); f != nil {
		return refresh, f
	}
	n, err := w.k.specNodeFor(pod)
	if err != nil {
		return refresh, fail(lifecycle.ReasonConfigError, err)
	}
	cfg, err := w.makeContainerConfig(ctx, pod, c, a, n, img, places)
	if err != nil {
		return refresh, fail(lifecycle.ReasonConfigError, err)
	}
	w.k.pinContainer(pod.UID, c.Name, cfg.Linux.Resources)
	if err := w.preparePod(ctx, pod, n); err != nil {
		return refresh, fail(lifecycle.ReasonCreateError, err)
	}
	if err := cmp.Or(w.waitUntilAllowed(ctx, pod), ctx.Err()); err != nil {
		return refresh, &lifecycle.Failure{Action: a, Message: err.Error()}
	}
	// From here on a cancelled start gets a little time to finish. Cut short, it
	// would leave a container that looks as if it had failed by itself.
	callCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), w.k.cfg.actionTimeout())
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(startFinishTimeout, cancel) })()
	// CRI wants the sandbox's configuration again, but uses only its names, cgroup
	// and log directory.
	created, err := w.k.runtime.CreateContainer(callCtx, &runtimeapi.CreateContainerRequest{
		PodSandboxId: a.ID, Config: cfg, SandboxConfig: spec.Sandbox(pod, n, 0),
	})
	if err != nil {
		return refresh, fail(lifecycle.ReasonCreateError, errors.New(cri.ErrorMessage(err)))
	}
	w.recordEvent(corev1.EventTypeNormal, "Created", "Starting", "Container created", c.Name)
	hook := c.Lifecycle != nil && c.Lifecycle.PostStart != nil
	if hook { // recorded before the start, or the container would count as started
		w.setPostStartRunning(created.ContainerId, true)
		defer w.setPostStartRunning(created.ContainerId, false)
	}
	if _, err := w.k.runtime.StartContainer(callCtx, &runtimeapi.StartContainerRequest{ContainerId: created.ContainerId}); err != nil {
		return refresh, fail(lifecycle.ReasonRunError, errors.New(cri.ErrorMessage(err)))
	}
	w.recordStart(ctx, pod, c.Name, created.ContainerId, filepath.Join(n.PodLogDir(pod), cfg.LogPath))
	if !hook {
		return refresh, nil
	}
	if err := w.runHook(ctx, pod, c, created.ContainerId, c.Lifecycle.PostStart, time.Hour); err != nil {
		w.recordFailure(ctx, "FailedPostStartHook", "Starting", fmt.Errorf("PostStartHook failed: %w", err), c.Name)
		grace := time.Duration(*cmp.Or(pod.Spec.TerminationGracePeriodSeconds, new(int64(30)))) * time.Second
		if f := w.killContainer(ctx, pod, lifecycle.Action{Op: lifecycle.Kill, ID: created.ContainerId, Name: c.Name, Grace: grace, Why: "FailedPostStartHook"}); f != nil {
			return refresh, f
		}
		return refresh, &lifecycle.Failure{Action: a, Reason: "PostStartHookError", Message: err.Error()}
	}
	return refresh, nil
}

// preparePod gives the pod what it needs before one of its containers runs: room in its cgroup,
// and the rules of the network policies.
func (w *podWorker) preparePod(ctx context.Context, pod *corev1.Pod, n spec.Node) error {
	if err := w.widenPodCgroup(pod, n); err != nil {
		return err
	}
	if w.k.cfg.Isolate == nil {
		return nil
	}
	return w.k.cfg.Isolate(ctx, w.podForPolicies(pod))
}

// ensureImage returns the container's image, pulled if its policy asks for
// that.
func (w *podWorker) ensureImage(ctx context.Context, pod *corev1.Pod, c *corev1.Container, a lifecycle.Action) (images.Image, *lifecycle.Failure) {
	img, err := w.k.images.Ensure(ctx, pod, c, func(kind, reason, note string) {
		if ctx.Err() == nil {
			w.recordEvent(kind, reason, "Pulling", note, c.Name)
		}
	})
	if err == nil {
		return img, nil
	}
	return img, &lifecycle.Failure{Action: a, Reason: err.Reason, Message: err.Error()}
}

// ensureImageVolumes pulls the images that the container mounts as volumes, and
// sets their ids in places.
func (w *podWorker) ensureImageVolumes(ctx context.Context, pod *corev1.Pod, c *corev1.Container, a lifecycle.Action, places map[string]volume.Place) *lifecycle.Failure {
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		mounted := slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == v.Name })
		if v.Image == nil || !mounted {
			continue
		}
		img, f := w.ensureImage(ctx, pod, &corev1.Container{Name: c.Name, Image: v.Image.Reference, ImagePullPolicy: v.Image.PullPolicy}, a)
		if f != nil {
			return f
		}
		place := places[v.Name]
		place.Image = img.ID
		places[v.Name] = place
	}
	return nil
}

// makeContainerConfig returns the container's configuration for the runtime. It
// also makes the files and directories that the configuration refers to.
func (w *podWorker) makeContainerConfig(ctx context.Context, pod *corev1.Pod, c *corev1.Container, a lifecycle.Action, n spec.Node, img images.Image, places map[string]volume.Place) (*runtimeapi.ContainerConfig, error) {
	services, err := w.listServices(pod)
	if err != nil {
		return nil, err
	}
	env, err := spec.MakeEnv(ctx, spec.EnvInput{
		Pod: pod, Container: c, Services: services, Objects: w.k.objects, Allocatable: w.k.node.nodeAllocatable(),
		ReadVolume: volumeFileReader(places),
	})
	if err != nil {
		return nil, err
	}
	mounts, err := w.prepareMounts(pod, c, env, places)
	if err != nil {
		return nil, err
	}
	if err := makeMountPoints(c, places, mounts); err != nil {
		return nil, err
	}
	blocks, err := listBlockDevices(c, places)
	if err != nil {
		return nil, err
	}
	more, err := w.makeKubeletMounts(pod, c, a.Attempt)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(filepath.Join(n.PodLogDir(pod), c.Name), 0o755); err != nil {
		return nil, fmt.Errorf("create log directory: %w", err)
	}
	if err := w.removeOldLogs(ctx, pod, c.Name, a.Attempt); err != nil {
		return nil, err
	}
	target, err := w.findTargetContainer(pod, c.Name)
	if err != nil {
		return nil, err
	}
	edits, err := w.k.devices.makeEdits(ctx, pod, c)
	if err != nil {
		return nil, err
	}
	return spec.MakeContainer(spec.ContainerInput{
		Target: target, Pod: pod, Container: c, Attempt: a.Attempt, ImageRef: img.ID, User: img.User, Env: env,
		Mounts: append(mounts, more...), Devices: blocks, Edits: edits, Node: n,
	})
}

// findTargetContainer returns the id of the container whose processes an ephemeral
// container wants to see (targetContainerName), or "".
func (w *podWorker) findTargetContainer(pod *corev1.Pod, name string) (string, error) {
	i := slices.IndexFunc(pod.Spec.EphemeralContainers, func(e corev1.EphemeralContainer) bool { return e.Name == name })
	if i < 0 || pod.Spec.EphemeralContainers[i].TargetContainerName == "" {
		return "", nil
	}
	want := pod.Spec.EphemeralContainers[i].TargetContainerName
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.containers {
		if c.Name == want && c.State == lifecycle.Running {
			return c.ID, nil
		}
	}
	return "", fmt.Errorf("unable to find target container %q", want)
}

// prepareMounts converts the container's volume mounts to CRI's form and makes
// their subPaths.
func (w *podWorker) prepareMounts(pod *corev1.Pod, c *corev1.Container, env *spec.Env, places map[string]volume.Place) ([]*runtimeapi.Mount, error) {
	out := make([]*runtimeapi.Mount, 0, len(c.VolumeMounts))
	for i := range c.VolumeMounts {
		m := &c.VolumeMounts[i]
		place, ok := places[m.Name]
		if !ok {
			return nil, fmt.Errorf("cannot find volume %q to mount into container %q", m.Name, c.Name)
		}
		prop, err := spec.Propagation(m.MountPropagation)
		if err != nil {
			return nil, err
		}
		rm := &runtimeapi.Mount{
			ContainerPath: filepath.Join("/", m.MountPath), HostPath: place.Host, Readonly: m.ReadOnly || place.ReadOnly, Propagation: prop,
		}
		if place.Image != "" {
			rm.Image, rm.ImageSubPath = &runtimeapi.ImageSpec{Image: place.Image}, m.SubPath
			out = append(out, rm)
			continue
		}
		if r := m.RecursiveReadOnly; r != nil && *r == corev1.RecursiveReadOnlyEnabled {
			rm.RecursiveReadOnly = true
		}
		sub := m.SubPath
		if m.SubPathExpr != "" {
			sub = spec.Expand(m.SubPathExpr, env.Vars())
		}
		if sub != "" {
			rm.HostPath, err = w.k.volumes.SubPath(pod, m.Name, c.Name, i, place.Host, sub)
			if err != nil {
				return nil, fmt.Errorf("failed to prepare subPath for volumeMount %q of container %q: %w", m.Name, c.Name, err)
			}
		}
		out = append(out, rm)
	}
	return out, nil
}

// makeKubeletMounts writes the files that the kubelet itself mounts into a
// container, /etc/hosts and the termination message, and returns their mounts.
func (w *podWorker) makeKubeletMounts(pod *corev1.Pod, c *corev1.Container, attempt int) ([]*runtimeapi.Mount, error) {
	var out []*runtimeapi.Mount
	dir := w.k.volumes.PodDir(pod.UID)
	if !hasMountAt(c, "/etc/hosts") && (pod.Spec.HostNetwork || len(pod.Status.PodIPs) > 0) {
		path := filepath.Join(dir, "etc-hosts")
		ips := make([]string, len(pod.Status.PodIPs))
		for i, ip := range pod.Status.PodIPs {
			ips[i] = ip.IP
		}
		node, err := os.ReadFile("/etc/hosts")
		if err != nil && pod.Spec.HostNetwork && !os.IsNotExist(err) {
			return nil, fmt.Errorf("read hosts file: %w", err)
		}
		if err := writeFile(path, spec.Hosts(pod, ips, node, w.k.cfg.ClusterDomain)); err != nil {
			return nil, err
		}
		out = append(out, &runtimeapi.Mount{ContainerPath: "/etc/hosts", HostPath: path, SelinuxRelabel: true})
	}
	if c.TerminationMessagePath != "" && !hasMountAt(c, c.TerminationMessagePath) {
		path := filepath.Join(w.terminationMessageDir(pod, c.Name), messagePrefix+strconv.Itoa(attempt))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return nil, fmt.Errorf("create message directory: %w", err)
		}
		if err := os.WriteFile(path, nil, 0o666); err != nil {
			return nil, fmt.Errorf("create message file: %w", err)
		}
		if err := os.Chmod(path, 0o666); err != nil { // WriteFile applies the umask
			return nil, fmt.Errorf("create message file: %w", err)
		}
		out = append(out, &runtimeapi.Mount{ContainerPath: c.TerminationMessagePath, HostPath: path, SelinuxRelabel: true})
	}
	return out, nil
}

// messagePrefix begins the names of termination message files; the attempt's
// number follows.
const messagePrefix = "message-"

// terminationMessageDir returns the directory of a container's termination messages.
func (w *podWorker) terminationMessageDir(pod *corev1.Pod, container string) string {
	return filepath.Join(w.k.volumes.PodDir(pod.UID), "containers", container)
}

// writeFile writes a file and makes its directory.
func writeFile(path string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("create directory: %w", err)
	}
	if err := os.WriteFile(path, data, 0o644); err != nil {
		return fmt.Errorf("write %s: %w", filepath.Base(path), err)
	}
	return nil
}

// hasMountAt reports whether the container mounts a volume at path.
func hasMountAt(c *corev1.Container, path string) bool {
	for _, m := range c.VolumeMounts {
		if m.MountPath == path {
			return true
		}
	}
	return false
}

// listServices returns the services that the pod's environment variables
// describe.
func (w *podWorker) listServices(pod *corev1.Pod) ([]*corev1.Service, error) {
	var out []*corev1.Service
	if s, err := w.k.serviceLister.Services(corev1.NamespaceDefault).Get("kubernetes"); err == nil {
		out = append(out, s)
	}
	if e := pod.Spec.EnableServiceLinks; e != nil && !*e {
		return out, nil
	}
	list, err := w.k.serviceLister.Services(pod.Namespace).List(labels.Everything())
	if err != nil {
		return nil, fmt.Errorf("list services: %w", err)
	}
	return append(out, list...), nil
}

// prefixStartError returns the error in the form of upstream's events.
func prefixStartError(err error) error {
	return fmt.Errorf("Error: %w", err) //nolint:staticcheck // what upstream says
}

// recordStart notes that the container runs: with its resources, its log and an event.
func (w *podWorker) recordStart(ctx context.Context, pod *corev1.Pod, name, id, log string) {
	w.markActuated(pod, name)
	w.k.requestSharedCPUsUpdate() // they may have changed since it was created
	w.linkLog(ctx, pod, name, id, log)
	w.recordEvent(corev1.EventTypeNormal, "Started", "Starting", "Container started", name)
}
