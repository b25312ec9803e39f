package kubelet

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	listers "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	cloudapi "k8s.io/cloud-provider/api"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/nodestatus"
)

// The node's status is computed in this period; it is written only when it
// differs.
const (
	nodePeriod      = 10 * time.Second
	nodeEagerPeriod = 200 * time.Millisecond // until it is Ready
)

// nodeSyncer registers the Node and keeps its status up to date.
type nodeSyncer struct {
	cfg           *Config
	runtime       *cri.Client
	lister        listers.NodeLister
	syncRequested chan struct{}
	machine       machineInfo
	reserved      reservation
	evictions     *evictionManager
	volumesInUse  func() ([]corev1.UniqueVolumeName, error)

	setDeviceCapacity func(*corev1.NodeStatus)

	shuttingDown atomic.Bool // the machine does

	check chan checkResult // of the runtime check that is under way; nil: none is

	mu           sync.Mutex // guards the fields below
	state        runtimeState
	ready        bool
	images       []corev1.ContainerImage
	imagesReadAt time.Time
}

// checkResult is the runtime's reply to one check, or its error.
type checkResult struct {
	health cri.Health
	err    error
	at     time.Time
}

// newNodeSyncer reads the machine's properties.
func newNodeSyncer(cfg *Config, r *cri.Client) *nodeSyncer {
	return &nodeSyncer{cfg: cfg, runtime: r, syncRequested: make(chan struct{}, 1), machine: readMachineInfo(cfg.RootDir)}
}

// eventHandler requests a sync when the Node changes in the API.
func (n *nodeSyncer) eventHandler() cache.ResourceEventHandler {
	mine := func(obj any) {
		if t, ok := obj.(cache.DeletedFinalStateUnknown); ok {
			obj = t.Obj
		}
		if node, ok := obj.(*corev1.Node); ok && node.Name == n.cfg.NodeName {
			n.requestSync()
		}
	}
	return cache.ResourceEventHandlerFuncs{AddFunc: mine, UpdateFunc: func(_, obj any) { mine(obj) }, DeleteFunc: mine}
}

// requestSync makes the loop run soon. It never blocks.
func (n *nodeSyncer) requestSync() {
	select {
	case n.syncRequested <- struct{}{}:
	default:
	}
}

// runtimeName returns the runtime's name, the prefix of container ids in the
// API.
func (n *nodeSyncer) runtimeName() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return cmp.Or(n.state.health.Name, "containerd")
}

// run syncs the node until ctx ends.
func (n *nodeSyncer) run(ctx context.Context) {
	defer n.waitForCheck()
	defer n.evictions.stopSurvey()
	var last string
	started := false
	for {
		answers := n.checkRuntime(ctx)
		short := n.evictions.observeSignals(ctx, answers)
		// Evictions must go on while the API does not answer.
		writeCtx, cancel := context.WithTimeout(ctx, nodePeriod)
		err := n.syncNode(writeCtx) // before reclaiming, so that no new pod is scheduled here meanwhile
		if err == nil {
			if !started {
				started = true
				n.evictions.recordNodeEvent(nodestatus.Event{Type: corev1.EventTypeNormal, Reason: "Starting", Message: "The kubelet has started"})
			}
			err = n.renewLease(writeCtx)
		}
		cancel()
		if answers { // it knows the images and what pods use
			n.evictions.reclaimResources(ctx, short)
		}
		period := n.evictions.chooseWait()
		if err != nil || !n.isReady() {
			period = nodeEagerPeriod
		}
		if err != nil && ctx.Err() == nil && !apierrors.IsConflict(err) && err.Error() != last {
			last = err.Error()
			n.cfg.Kit.Log.WarnContext(ctx, "cannot write node status", "err", err)
		}
		t := time.NewTimer(period)
		select {
		case <-ctx.Done():
			t.Stop()
			return
		case <-t.C:
		case <-n.syncRequested:
			t.Stop()
		}
	}
}

// wasRuntimeHealthy reports whether the runtime was healthy at the last check.
func (n *nodeSyncer) wasRuntimeHealthy() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.isHealthy()
}

// isReady reports whether the Node was Ready at the last sync.
func (n *nodeSyncer) isReady() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.ready
}

// checkWait bounds the time for which the rest of the node's status waits for a check.
const checkWait = 5 * time.Second

// checkRuntime reads the runtime's health and, once a minute, its images. A reply that
// takes longer than checkWait counts at the next sync: on a busy machine it is late, and
// still says that the runtime works. It reports whether the runtime has answered: if not,
// whatever else it is asked now may hold up the status, too.
func (n *nodeSyncer) checkRuntime(ctx context.Context) (answers bool) {
	if n.check == nil {
		n.check = make(chan checkResult, 1)
		go func(result chan<- checkResult) {
			ctx, cancel := context.WithTimeout(ctx, runtimeThreshold)
			defer cancel()
			h, err := n.runtime.Health(ctx)
			result <- checkResult{h, err, time.Now()}
		}(n.check)
	}
	wait := time.NewTimer(checkWait)
	defer wait.Stop()
	var c checkResult
	select {
	case c = <-n.check:
		n.check = nil
	case <-wait.C:
		return false
	case <-ctx.Done():
		return false
	}
	if c.err != nil && ctx.Err() == nil {
		n.cfg.Kit.Log.DebugContext(ctx, "cannot check the container runtime", "err", c.err)
	}
	n.mu.Lock()
	n.state.recordRuntimeCheck(c.health, c.err, c.at)
	hangs := n.state.detectHang(c.at)
	due := n.state.isHealthy() && time.Since(n.imagesReadAt) > time.Minute
	n.mu.Unlock()
	if hangs && n.cfg.RuntimeHangs != nil {
		n.cfg.RuntimeHangs(ctx)
	}
	if !due {
		return c.err == nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkWait)
	defer cancel()
	if images, err := listImages(ctx, n.runtime, int(*n.cfg.Settings.NodeStatusMaxImages)); err == nil {
		n.mu.Lock()
		n.images, n.imagesReadAt = images, time.Now()
		n.mu.Unlock()
	}
	return true
}

// waitForCheck waits for the check that is under way. Its context has ended.
func (n *nodeSyncer) waitForCheck() {
	if n.check != nil {
		<-n.check
		n.check = nil
	}
}

// recordRelist says that all pods of the runtime were listed.
func (n *nodeSyncer) recordRelist() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.state.relisted = time.Now()
}

// syncNode registers the Node if it is missing, and updates its labels, CIDRs
// and status where they differ.
func (n *nodeSyncer) syncNode(ctx context.Context) error {
	nodes := n.cfg.Kit.Client.CoreV1().Nodes()
	live, err := n.lister.Get(n.cfg.NodeName)
	if err != nil {
		live, err = nodes.Get(ctx, n.cfg.NodeName, metav1.GetOptions{})
	}
	if apierrors.IsNotFound(err) {
		fresh := n.newNode()
		n.setNodeStatus(fresh)
		live, err = nodes.Create(ctx, fresh, metav1.CreateOptions{})
		if apierrors.IsAlreadyExists(err) {
			live, err = nodes.Get(ctx, n.cfg.NodeName, metav1.GetOptions{})
		}
	}
	if err != nil {
		return fmt.Errorf("register node: %w", err)
	}
	next := live.DeepCopy()
	if n.setLabelsAndCIDRs(next) {
		if live, err = nodes.Update(ctx, next, metav1.UpdateOptions{}); err != nil {
			return fmt.Errorf("update node: %w", err)
		}
		next = live.DeepCopy()
	}
	n.setNodeStatus(next)
	if equality.Semantic.DeepEqual(live.Status, next.Status) {
		return nil
	}
	if _, err := nodes.UpdateStatus(ctx, next, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("update node status: %w", err)
	}
	for _, e := range nodestatus.Events(n.cfg.NodeName, &live.Status, &next.Status) {
		n.evictions.recordNodeEvent(e)
	}
	return nil
}

// newNode returns the Node object for the registration.
func (n *nodeSyncer) newNode() *corev1.Node {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: n.cfg.NodeName}, Spec: corev1.NodeSpec{Taints: n.cfg.Settings.RegisterWithTaints}}
	if n.cfg.InCloud {
		taint := corev1.Taint{Key: cloudapi.TaintExternalCloudProvider, Value: "true", Effect: corev1.TaintEffectNoSchedule}
		node.Spec.Taints = append(slices.DeleteFunc(slices.Clone(node.Spec.Taints), func(t corev1.Taint) bool { return t.MatchTaint(&taint) }), taint)
	}
	n.setLabelsAndCIDRs(node)
	return node
}

// formatProvidedIPs returns the addresses that a cloud's controller must put first, as upstream's
// --node-ip has them: the primary one, and one of the other family if pods have two.
func (c *Config) formatProvidedIPs() string {
	first := c.NodeIPs[0]
	if i := slices.IndexFunc(c.NodeIPs, func(a netip.Addr) bool { return a.Is4() != first.Is4() }); i > 0 && len(c.PodCIDRs) > 1 {
		return first.String() + "," + c.NodeIPs[i].String()
	}
	return first.String()
}

// isCloudLabel reports whether a cloud's controller sets the label, and restores it whenever it is changed.
func isCloudLabel(key string) bool {
	return key == corev1.LabelTopologyZone || key == corev1.LabelTopologyRegion || key == corev1.LabelInstanceTypeStable
}

// setLabelsAndCIDRs adds missing labels, annotations, pod CIDRs and the provider's id, and
// reports whether it changed anything.
func (n *nodeSyncer) setLabelsAndCIDRs(node *corev1.Node) bool {
	want := maps.Clone(n.cfg.Labels)
	if want == nil {
		want = map[string]string{}
	}
	want[corev1.LabelHostname] = n.cfg.NodeName
	want[corev1.LabelOSStable], want["beta.kubernetes.io/os"] = runtime.GOOS, runtime.GOOS
	want[corev1.LabelArchStable], want["beta.kubernetes.io/arch"] = runtime.GOARCH, runtime.GOARCH
	changed := false
	for k, v := range want {
		if has := node.Labels[k]; has != v && (has == "" || !n.cfg.InCloud || !isCloudLabel(k)) {
			if node.Labels == nil {
				node.Labels = map[string]string{}
			}
			node.Labels[k] = v
			changed = true
		}
	}
	// Upstream's kubelet always says this. Programs count on it: Flannel crashes on a Node without annotations.
	if key := "volumes.kubernetes.io/controller-managed-attach-detach"; node.Annotations[key] == "" {
		metav1.SetMetaDataAnnotation(&node.ObjectMeta, key, "true")
		changed = true
	}
	if key := cloudapi.AnnotationAlphaProvidedIPAddr; n.cfg.InCloud && len(n.cfg.NodeIPs) > 0 && node.Annotations[key] != n.cfg.formatProvidedIPs() {
		metav1.SetMetaDataAnnotation(&node.ObjectMeta, key, n.cfg.formatProvidedIPs())
		changed = true
	}
	if id := n.cfg.Settings.ProviderID; node.Spec.ProviderID == "" && id != "" {
		node.Spec.ProviderID, changed = id, true
	}
	if node.Spec.PodCIDR == "" && len(n.cfg.PodCIDRs) > 0 {
		node.Spec.PodCIDR, node.Spec.PodCIDRs = n.cfg.PodCIDRs[0].String(), nil
		for _, p := range n.cfg.PodCIDRs {
			node.Spec.PodCIDRs = append(node.Spec.PodCIDRs, p.String())
		}
		changed = true
	}
	return changed
}

// setNodeStatus sets the parts of the status that belong to the kubelet.
func (n *nodeSyncer) setNodeStatus(node *corev1.Node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	system := n.machine.info
	system.KubeletVersion = n.cfg.Version
	notReady := n.state.notReadyReason(time.Now())
	if notReady == nil && n.cfg.NotReady != nil {
		notReady = n.cfg.NotReady(node)
	}
	if n.shuttingDown.Load() {
		notReady = errShuttingDown
	}
	n.ready = notReady == nil
	nodestatus.Facts{
		Name: n.cfg.NodeName, Addresses: n.cfg.hostIPs(), InCloud: n.cfg.InCloud, Port: n.cfg.nodeAPIPort(), System: system,
		Capacity: n.nodeCapacity(), Allocatable: n.nodeAllocatable(), Runtime: n.state.health, Images: n.images,
		Pressure: n.evictions.nodeConditions(), NotReady: notReady,
	}.Apply(&node.Status, time.Now())
	n.setDeviceCapacity(&node.Status)
	if used, err := n.volumesInUse(); err == nil { // otherwise keep the old list: no volume is detached then
		node.Status.VolumesInUse = used
	}
}
