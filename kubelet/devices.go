package kubelet

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/deviceplugin"
	"skein.dev/skein/kubelet/dra"
	"skein.dev/skein/kubelet/spec"
)

// podDevices gives pods their devices. A pod gets them before each sandbox is made, and has
// them until all its containers have ended for good, whatever the API says of it.
type podDevices struct {
	plugins *deviceplugin.Plugins
	claims  *dra.Drivers
}

func newPodDevices(k *Kubelet) (*podDevices, error) {
	plugins, err := deviceplugin.New(deviceplugin.Config{
		RootDir: k.cfg.RootDir, IsLeaving: k.workers.isPodGone, Log: k.log, Changed: func() {
			k.node.requestSync()
			k.workers.syncPodsWithDevices()
		},
	})
	if err != nil {
		return nil, err
	}
	claims, err := dra.New(dra.Config{
		NodeName: k.cfg.NodeName, RootDir: k.cfg.RootDir, Client: k.cfg.Kit.Client, Log: k.log,
		Changed: k.workers.syncPodsWithDevices, HealthChanged: k.workers.syncDeviceHealth,
	})
	if err != nil {
		return nil, err
	}
	k.node.setDeviceCapacity = plugins.SetCapacity
	return &podDevices{plugins: plugins, claims: claims}, nil
}

// loadRecords reads who has which devices. After an error no pod gets any.
func (d *podDevices) loadRecords() error { return errors.Join(d.plugins.Load(), d.claims.Load()) }

// isHolding reports whether the pod has devices that must be released.
func (d *podDevices) isHolding(uid types.UID) bool {
	return d.plugins.Holds(uid) || d.claims.Holds(uid)
}

// listHolders returns the pods that have devices.
func (d *podDevices) listHolders() []types.UID {
	all := append(d.plugins.ListPods(), d.claims.ListPods()...)
	slices.Sort(all)
	return slices.Compact(all)
}

// releaseDevices takes back all that a pod has. None of its containers may run.
func (d *podDevices) releaseDevices(ctx context.Context, uid types.UID) error {
	d.plugins.Release(uid)
	return d.claims.Unprepare(ctx, uid)
}

// makeEdits returns what a container that is about to start needs for its devices.
func (d *podDevices) makeEdits(ctx context.Context, pod *corev1.Pod, c *corev1.Container) (*spec.DeviceEdits, error) {
	edits, err := d.plugins.PrepareContainer(ctx, pod, c.Name)
	if err != nil {
		return nil, err
	}
	names, err := d.claims.ListCDIDevices(ctx, pod, c)
	for _, name := range names {
		edits.CdiDevices = append(edits.CdiDevices, &pluginapi.CDIDevice{Name: name})
	}
	return edits, err
}

// describeHealth returns the health of a container's devices.
func (d *podDevices) describeHealth(pod *corev1.Pod, c *corev1.Container) []corev1.ResourceStatus {
	return append(d.plugins.DescribeHealth(pod.UID, c.Name), d.claims.DescribeHealth(pod, c)...)
}

// prepareDevices gets the pod's devices ready for a new sandbox.
func (w *podWorker) prepareDevices(ctx context.Context, pod *corev1.Pod) error {
	if err := w.k.devices.plugins.Prepare(ctx, pod); err != nil {
		w.recordFailure(ctx, "FailedAllocateDevices", "Starting", err, "")
		return err
	}
	if err := w.k.devices.claims.Prepare(ctx, pod); err != nil {
		w.recordFailure(ctx, "FailedPrepareDynamicResources", "Starting", fmt.Errorf("prepare dynamic resources: %w", err), "")
		return err
	}
	return nil
}

// releaseDevices takes back the devices of a pod that has ended, or tells why the pod stays.
func (w *podWorker) releaseDevices(ctx context.Context) error {
	if err := w.k.devices.releaseDevices(ctx, w.uid); err != nil {
		err = fmt.Errorf("unprepare dynamic resources: %w", err)
		w.recordFailure(ctx, "FailedUnprepareDynamicResources", "Killing", err, "")
		return err
	}
	return nil
}

// setDeviceHealth adds the health of the pod's devices to its new status. When they have been
// released the last report stays: it may say why the pod has failed.
func (w *podWorker) setDeviceHealth(pod *corev1.Pod, st *corev1.PodStatus) {
	if !mayUseDevices(pod) {
		return
	}
	holding, last := w.k.devices.isHolding(pod.UID), w.k.status.Latest(pod.UID)
	if last == nil {
		last = &pod.Status
	}
	for i := range st.ContainerStatuses {
		c := &st.ContainerStatuses[i]
		if holding {
			c.AllocatedResourcesStatus = w.k.devices.describeHealth(pod, spec.Container(pod, c.Name))
		} else if i < len(last.ContainerStatuses) && last.ContainerStatuses[i].Name == c.Name {
			c.AllocatedResourcesStatus = last.ContainerStatuses[i].AllocatedResourcesStatus
		}
	}
}

// mayUseDevices reports whether the pod has claims or asks for extended resources.
func mayUseDevices(pod *corev1.Pod) bool {
	return len(pod.Spec.ResourceClaims) > 0 || pod.Status.ExtendedResourceClaimStatus != nil || deviceplugin.HasExtendedResources(pod)
}

// isGone reports whether the API no longer has the pod.
func (w *podWorker) isGone() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.gone
}

// isPodGone reports whether the API has no such pod for this node.
func (p *podWorkers) isPodGone(uid types.UID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.byUID[uid] == nil || p.byUID[uid].isGone()
}

// syncPodsWithDevices has the pods that have devices, or wait for some, look again at once.
func (p *podWorkers) syncPodsWithDevices() {
	for _, w := range p.listWorkers() {
		if w.orphan || mayUseDevices(w.currentPod()) {
			w.requestVolumeRefresh() // it also ends the back-offs
		}
	}
}

// syncDeviceHealth has the pods that have claims compute their status anew.
func (p *podWorkers) syncDeviceHealth() {
	for _, uid := range p.k.devices.claims.ListPods() {
		p.syncPodByUID(uid)
	}
}

// releaseLeftoverDevices takes back the devices of pods that neither the API nor the runtime has.
func (k *Kubelet) releaseLeftoverDevices(ctx context.Context, held map[types.UID]*cri.RuntimePod) {
	for _, uid := range k.devices.listHolders() {
		if k.workers.hasWorker(uid) || held[uid] != nil {
			continue
		}
		if err := k.devices.releaseDevices(ctx, uid); err != nil && ctx.Err() == nil {
			k.log.WarnContext(ctx, "cannot release the devices of an orphaned pod", "uid", string(uid), "err", err)
		}
	}
}
