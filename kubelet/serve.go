package kubelet

import (
	"cmp"
	"context"
	"fmt"
	"net/http"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"skein.dev/skein/api/metrics"
	"skein.dev/skein/kubelet/configfile"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/server"
)

// nodePods gives the node API access to the kubelet's pods.
type nodePods struct{ k *Kubelet }

// List implements server.Pods.
func (n nodePods) List() []*corev1.Pod {
	var out []*corev1.Pod
	for _, w := range n.k.workers.listWorkers() {
		if !w.orphan {
			out = append(out, n.podWithStatus(w))
		}
	}
	return out
}

// podWithStatus returns the pod with the kubelet's latest status, which may not
// have reached the API yet.
func (n nodePods) podWithStatus(w *podWorker) *corev1.Pod {
	pod := w.currentPod()
	if st := n.k.status.Latest(pod.UID); st != nil {
		pod = pod.DeepCopy()
		pod.Status = *st
	}
	return pod
}

// Find implements server.Pods.
func (n nodePods) Find(namespace, name string, uid types.UID) (*corev1.Pod, error) {
	w := n.k.workers.findWorker(namespace, name)
	if w == nil {
		return nil, fmt.Errorf("pod does not exist: %s/%s", namespace, name)
	}
	pod := n.podWithStatus(w)
	if uid != "" && pod.UID != uid {
		return nil, fmt.Errorf("pod does not exist: %s/%s with uid %s", namespace, name, uid)
	}
	return pod, nil
}

// ReadRuntime implements server.Pods.
func (n nodePods) ReadRuntime(ctx context.Context, uid types.UID) ([]lifecycle.Sandbox, []lifecycle.Container, error) {
	return n.k.runtime.Pod(ctx, uid)
}

// VolumeStats implements server.Pods.
func (n nodePods) VolumeStats(ctx context.Context) map[types.UID][]stats.VolumeStats {
	return n.k.volumeMeter.readVolumeStats(ctx)
}

// serveNodeAPI serves the node API until ctx ends.
func (k *Kubelet) serveNodeAPI(ctx context.Context) error {
	serving := k.cfg.TLS.Clone()
	if err := configfile.RestrictTLS(serving, &k.cfg.Settings); err != nil {
		return err
	}
	shown := k.cfg.Settings
	shown.PodPidsLimit = new(cmp.Or(k.podMaxPIDs(), -1))
	s, err := server.New(server.Config{
		Listen: k.cfg.Listen, TLS: serving, Authorize: k.cfg.Authorize, Limit: k.cfg.Limit, Runtime: k.runtime,
		Pods: nodePods{k}, Metrics: k.cfg.Kit.Metrics, Kubelet: append(k.allMetrics(), k.cfg.Metrics...), Probes: metrics.Group{probeCount{k}},
		Cgroups: k.cgroups, CgroupRoot: k.cfg.CgroupRoot, NodeName: k.cfg.NodeName, RootDir: k.cfg.RootDir, ImportImages: k.cfg.ImportImages, TakeImage: k.cfg.TakeImage, Log: k.log,
		History: k.cfg.History, LogDir: k.cfg.LogDir, Settings: shown,
	})
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	s.MountMetrics(mux)
	k.metricsPaths.Store(mux)
	defer k.metricsPaths.Store(nil)
	return s.Run(ctx)
}

// ServeMetrics serves the node API's /metrics and the paths below it to callers in this process,
// without authorization; while the kubelet does not run, status 503.
func (k *Kubelet) ServeMetrics(w http.ResponseWriter, r *http.Request) {
	if mux := k.metricsPaths.Load(); mux != nil {
		mux.ServeHTTP(w, r)
		return
	}
	http.Error(w, "the kubelet is not running", http.StatusServiceUnavailable)
}
