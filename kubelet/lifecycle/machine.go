package lifecycle

import (
	"encoding/json"
	"hash/fnv"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// Hash returns a hash of the fields whose change restarts a container: its name
// and image.
func Hash(c *corev1.Container) string {
	b, _ := json.Marshal([]string{c.Name, c.Image}) // strings always marshal
	h := fnv.New64a()
	h.Write(b)
	return strconv.FormatUint(h.Sum64(), 16)
}

// Failure is a failed action with what the container's status shows of it.
type Failure struct {
	Action Action
	// Reason is the waiting reason, ErrImagePull for example.
	Reason, Message string
}

// The waiting reasons of containers that have a meaning here; the names are
// upstream's.
const (
	ReasonContainerCreating = "ContainerCreating"
	ReasonPodInitializing   = "PodInitializing"
	ReasonCrashLoopBackOff  = "CrashLoopBackOff"
	ReasonErrImagePull      = "ErrImagePull"
	ReasonImagePullBackOff  = "ImagePullBackOff"
	ReasonErrImageNeverPull = "ErrImageNeverPull"
	ReasonConfigError       = "CreateContainerConfigError"
	ReasonCreateError       = "CreateContainerError"
	ReasonRunError          = "RunContainerError"
)

// failedStep records the failures of one step that is tried again: the start of
// a container, the sandbox, or a resize.
type failedStep struct {
	reason, message string
	retryAt         time.Time
	failures        int
	reported        bool
	pullBackoff     backoff
	failedOp        Op
}

// killState records that a container has been told to stop.
type killState struct {
	deadline time.Time
	failures int
	retryAt  time.Time // when a failed kill is tried again; zero while it is running
}

// Machine decides what happens next to one pod, and remembers what the runtime
// cannot tell: back-offs, failures and running kills. Nothing breaks when the
// kubelet restarts and that is lost: a new Machine continues from the state of
// the runtime, and at worst repeats an action.
//
// A pod moves through three phases, each of which has its planner:
//
//	planRunning                 sandbox ► init containers ► containers,
//	   │                        restarts with back-off
//	   │ all containers ended for good, deadline exceeded, rejected, evicted
//	   ▼
//	planFinished                stop what still runs ► stop the sandbox
//	   │                        ► release volumes; logs stay
//	   │ deletion timestamp set, or the API has no such pod
//	   ▼                        (from planRunning, too)
//	planTermination             stop containers ► remove them and the sandbox
//	                            ► clean up ► Plan.Clean
//
// There is no way back: a restart policy acts only inside planRunning.
type Machine struct {
	crashBackoff     map[string]backoff                 // by container name
	countedExits     map[string]string                  // by container name: the id whose exit is in crashBackoff, so that it counts once
	failedSteps      map[string]*failedStep             // by container name; "" is the sandbox
	kills            map[string]killState               // by container id
	stoppedSandboxes map[string]bool                    // sandbox ids
	removedExits     map[string]*corev1.ContainerStatus // by container name: what planRestartAll has removed
	graceEnd         time.Time                          // end of the grace period; zero until the pod is stopped
	haltEnd          time.Time                          // end of the grace period of Input.Halt
	cleaned          bool
	volumesReleased  bool
	restartingAll    bool // see planRestartAll
	startTime        time.Time
	finalPhase       corev1.PodPhase // Succeeded or Failed once that was reported: the API may not show it yet
	rejection        *Rejection      // why the pod is Failed although its containers did not fail
}

// New returns the machine of a pod without any history.
func New() *Machine {
	return &Machine{
		crashBackoff:     map[string]backoff{},
		countedExits:     map[string]string{},
		failedSteps:      map[string]*failedStep{},
		kills:            map[string]killState{},
		stoppedSandboxes: map[string]bool{},
		removedExits:     map[string]*corev1.ContainerStatus{},
	}
}

// Done records that an action succeeded.
func (m *Machine) Done(a Action) {
	switch a.Op {
	case CreateSandbox, ReleaseDevices:
		delete(m.failedSteps, "")
	case Start:
		delete(m.failedSteps, a.Name)
	case Resize:
		delete(m.failedSteps, resizeKey)
	case StopSandbox:
		m.stoppedSandboxes[a.ID] = true
	case ReleaseVolumes:
		m.volumesReleased = true
	case Cleanup:
		m.cleaned = true
	default:
	}
}

// Failed records that an action failed, and when it may be tried again.
func (m *Machine) Failed(f Failure, now time.Time) {
	key := f.Action.Name
	if f.Action.Op == Kill {
		k := m.kills[f.Action.ID]
		k.failures++
		k.retryAt = now.Add(retryDelay(k.failures))
		m.kills[f.Action.ID] = k
		return
	}
	if f.Action.Op == Resize {
		key = resizeKey
	}
	w := m.failedSteps[key]
	if w == nil {
		w = &failedStep{}
		m.failedSteps[key] = w
	}
	w.reason, w.message = f.Reason, f.Message
	w.failures++
	w.reported = false
	w.failedOp = f.Action.Op
	switch f.Reason {
	case ReasonErrImagePull:
		w.pullBackoff = w.pullBackoff.nextBackoff(now, backoffForget)
		w.retryAt = now.Add(w.pullBackoff.delay)
	case ReasonErrImageNeverPull, ReasonConfigError:
		w.retryAt = now.Add(backoffFirst)
	default:
		w.retryAt = now.Add(retryDelay(w.failures))
	}
}

// Retry ends the delays of failed steps at once, because something that they
// depend on has changed. Image pulls keep theirs: no object of the cluster
// changes the response of a registry.
func (m *Machine) Retry() {
	for _, w := range m.failedSteps {
		if w.reason != ReasonErrImagePull {
			w.retryAt = time.Time{}
		}
	}
}

// Plan returns the next actions and the pod's status. It may be called at any
// time; a call that finds nothing to do plans nothing.
func (m *Machine) Plan(in Input, now time.Time) Plan {
	v := m.newPlanner(in, now)
	switch {
	case v.terminating:
		v.planTermination()
	case v.isFinished():
		v.planFinished()
	case in.Halt != nil:
		v.planHalt()
	default:
		v.planRunning()
	}
	v.plan.Status = v.makeStatus()
	v.keepReportedStatus()
	return v.plan
}

// planner makes one plan. It holds the input in the form that the decisions
// need.
type planner struct {
	machine *Machine
	in      Input
	pod     *corev1.Pod
	now     time.Time
	plan    Plan

	terminating bool
	sandbox     *Sandbox // the newest, ready or not; nil if there is none
	sandboxLive bool     // sandbox is ready and has not been stopped
	latest      map[string]*Container
	previous    map[string]*Container
	inits       []*corev1.Container // init containers in order, sidecars included
	sidecars    map[string]bool
	containers  []*corev1.Container // init containers, then regular ones
	ephemeral   []*corev1.Container
}

// newPlanner sorts the input: the newest and the second newest container of
// each name, the sandbox, and the kinds of containers in the spec.
func (m *Machine) newPlanner(in Input, now time.Time) *planner {
	v := &planner{
		machine: m, in: in, pod: in.Pod, now: now,
		terminating: in.Gone || in.Pod.DeletionTimestamp != nil,
		latest:      map[string]*Container{},
		previous:    map[string]*Container{},
		sidecars:    map[string]bool{},
	}
	if m.startTime.IsZero() {
		m.startTime = now
		if t := in.Pod.Status.StartTime; t != nil {
			m.startTime = t.Time
		}
		m.restartingAll = slices.ContainsFunc(in.Pod.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.AllContainersRestarting && c.Status == corev1.ConditionTrue
		})
	}
	for i := range in.Pod.Spec.InitContainers {
		c := &in.Pod.Spec.InitContainers[i]
		v.containers = append(v.containers, c)
		v.inits = append(v.inits, c)
		v.sidecars[c.Name] = Sidecar(c)
	}
	for i := range in.Pod.Spec.Containers {
		v.containers = append(v.containers, &in.Pod.Spec.Containers[i])
	}
	for i := range in.Pod.Spec.EphemeralContainers {
		v.ephemeral = append(v.ephemeral, (*corev1.Container)(&in.Pod.Spec.EphemeralContainers[i].EphemeralContainerCommon))
	}
	if len(in.Sandboxes) > 0 {
		v.sandbox = &in.Sandboxes[0]
		v.sandboxLive = v.sandbox.Ready && !m.stoppedSandboxes[v.sandbox.ID]
	}
	for i := range in.Containers {
		c := &in.Containers[i]
		switch {
		case v.latest[c.Name] == nil:
			v.latest[c.Name] = c
		case v.previous[c.Name] == nil:
			v.previous[c.Name] = c
		}
	}
	m.restoreCrashBackoffs(v)
	return v
}

// restoreCrashBackoffs sets the back-off of containers that an earlier kubelet
// started.
func (m *Machine) restoreCrashBackoffs(v *planner) {
	for name, c := range v.latest {
		if _, known := m.crashBackoff[name]; !known {
			m.crashBackoff[name] = restoredBackoff(c.Attempt, c.StartedAt)
		}
	}
}

// Sidecar reports whether an init container keeps running beside the regular
// containers (KEP-753).
func Sidecar(c *corev1.Container) bool {
	return c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways
}

// addAction adds an action to the plan.
func (v *planner) addAction(a Action) { v.plan.Actions = append(v.plan.Actions, a) }

// wakeAt asks for the next plan no later than t.
func (v *planner) wakeAt(t time.Time) {
	if t.IsZero() {
		return
	}
	if v.plan.WakeAt.IsZero() || t.Before(v.plan.WakeAt) {
		v.plan.WakeAt = t
	}
}

// mustBackOff reports whether a step that failed must not be tried again yet.
func (v *planner) mustBackOff(key string) bool {
	w := v.machine.failedSteps[key]
	if w == nil || !v.now.Before(w.retryAt) {
		return false
	}
	v.wakeAt(w.retryAt)
	return true
}

// isInNewestSandbox reports whether c belongs to the newest sandbox.
func (v *planner) isInNewestSandbox(c *Container) bool {
	return c != nil && v.sandbox != nil && c.SandboxID == v.sandbox.ID
}
