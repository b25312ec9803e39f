// Package lifecycle is the state machine of a pod. From the pod's object, its
// containers in the runtime and its probes it computes the next actions, the
// pod's status, and when to compute them again.
//
// Its invariant: it is pure. It reads no clock, file or socket, so the whole
// life of a pod can be replayed from a transcript.
package lifecycle

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// ContainerState is the state of a container in the runtime.
type ContainerState string

// The container states of CRI.
const (
	Created ContainerState = "created"
	Running ContainerState = "running"
	Exited  ContainerState = "exited"
	Unknown ContainerState = "unknown"
)

// Container is a container that the runtime has.
type Container struct {
	ID        string
	Name      string
	SandboxID string
	// Attempt is the restart count at the container's creation.
	Attempt int
	State   ContainerState
	// Hash is the value of [Hash] at the container's creation.
	Hash    string
	Image   string
	ImageID string

	CreatedAt, StartedAt, FinishedAt time.Time

	ExitCode        int32
	Reason, Message string
}

// Sandbox is a pod sandbox that the runtime has.
type Sandbox struct {
	ID        string
	Attempt   int
	Ready     bool
	CreatedAt time.Time
	// IPs are the pod's addresses; empty if it uses the host's network.
	IPs []string
}

// Probes are the probe results of one running container. A nil result is not
// known yet: until then the status in the API counts, so that a restarted
// kubelet does not make pods unready.
type Probes struct {
	Started *bool
	Ready   *bool
	// Unhealthy is the failed startup or liveness probe, as an event words it;
	// empty if the container is healthy.
	Unhealthy string
	// Grace is the probe's own grace period in seconds; nil means the pod's.
	Grace *int64
}

// Input is everything that a plan depends on. Sandboxes and Containers belong
// to this pod only, the newest first.
type Input struct {
	Pod        *corev1.Pod
	Sandboxes  []Sandbox
	Containers []Container
	// Probes are the results by container id. A container without an entry has
	// not been probed yet.
	Probes map[string]Probes
	// PostStartRunning has the ids of containers whose postStart hook is
	// running. They do not count as started.
	PostStartRunning map[string]bool
	// Allocated has the allocated resources of each container, by name.
	Allocated map[string]corev1.ResourceRequirements
	// AllocatedPod has the allocated pod-level resources, nil if the spec has
	// none.
	AllocatedPod *corev1.ResourceRequirements
	// Unactuated has the running containers, by id, whose limits differ from
	// the allocated ones.
	Unactuated map[string]ResizedParts
	// PodUnactuated is set while the limits of the pod's own cgroup differ from
	// the allocated ones.
	PodUnactuated bool
	// PendingResize is why the node does not grant the resources in the spec;
	// nil if it does.
	PendingResize *Rejection
	// HoldsDevices is set while the pod has devices that must be released.
	HoldsDevices bool
	// Gone is set once the API has no such pod any more.
	Gone bool
	// Busy is set while earlier actions other than kills are running.
	Busy bool
	// HoldSandbox is why no sandbox may be made now; empty if it may.
	HoldSandbox string
	// Rejected is why the node does not admit the pod; nil if it does.
	Rejected *Rejection
	// Evicted is why the node has evicted the pod; nil if it has not.
	Evicted *Rejection
	// Halt is the grace period with which the pod stops because the machine shuts down; nil
	// if it does not. The pod is not finished by that: it starts again once Halt is nil.
	Halt *time.Duration
	// MaxRestartDelay is the longest back-off of a crashing container; 0 means five minutes.
	MaxRestartDelay time.Duration
	// Runtime is the runtime's name, the prefix of container ids in the API.
	Runtime string
	// HostIPs are the node's addresses.
	HostIPs []string
}

// Rejection is why a node does not run a pod, with the reason and message of
// its status.
type Rejection struct {
	Reason, Message string
	// OwnFault is set if the pod exceeded a limit of its own. That is not a
	// disruption by the node, and a Job counts it as a failure.
	OwnFault bool
	// Grace is the most that an evicted pod gets of its own grace period, if more than a second.
	Grace time.Duration
}

// ReasonEvicted is the status reason of pods that a node evicted or rejected
// because of resource pressure.
const ReasonEvicted = "Evicted"

// evictionGrace is the least grace period of evicted pods.
const evictionGrace = time.Second

// Op is the kind of an action.
type Op string

// The actions. Kills begin at once and run in parallel. The other actions of a
// plan run in order; one that fails ends the list, except Start, as containers
// do not depend on each other.
const (
	// CreateSandbox makes volumes and cgroups and then the sandbox with number
	// Attempt.
	CreateSandbox Op = "create-sandbox"
	// StopSandbox stops sandbox ID and releases its network.
	StopSandbox Op = "stop-sandbox"
	// RemoveSandbox removes the stopped sandbox ID.
	RemoveSandbox Op = "remove-sandbox"
	// Start pulls the image of container Name as its policy says, creates it in
	// sandbox ID, and starts it.
	Start Op = "start"
	// Kill runs the preStop hook and stops container ID within Grace.
	Kill Op = "kill"
	// Resize applies the allocated limits to container ID, or without an ID to
	// the pod's cgroup.
	Resize Op = "resize"
	// Remove removes the exited container ID.
	Remove Op = "remove"
	// ReleaseDevices takes back the devices of a pod that has ended, and has its
	// ResourceClaims unprepared.
	ReleaseDevices Op = "release-devices"
	// ReleaseVolumes unmounts the volumes of a finished pod. Other pods may
	// wait for them, and volumes in memory take the node's.
	ReleaseVolumes Op = "release-volumes"
	// Cleanup removes the pod's directories, volumes, cgroup and logs.
	Cleanup Op = "cleanup"
)

// Action is one step that the kubelet carries out.
type Action struct {
	Op      Op
	ID      string
	Name    string
	Attempt int
	Grace   time.Duration
	// Why is the reason that the event shows.
	Why string
}

// String returns the action in the form of the transcripts.
func (a Action) String() string {
	s := string(a.Op)
	if a.Name != "" {
		s += " " + a.Name
	}
	if a.ID != "" {
		s += " " + a.ID
	}
	switch a.Op {
	case CreateSandbox, Start:
		s += fmt.Sprintf(" attempt=%d", a.Attempt)
	case Kill:
		s += fmt.Sprintf(" grace=%s", a.Grace)
	default:
	}
	if a.Why != "" {
		s += " (" + a.Why + ")"
	}
	return s
}

// Plan is the result of [Machine.Plan].
type Plan struct {
	Actions []Action
	Status  corev1.PodStatus
	// WakeAt is when to plan again although nothing has happened; zero means
	// never.
	WakeAt time.Time
	// HoldStatusUntil is until when the status should not be written, because a
	// container is being replaced; zero means write it now.
	HoldStatusUntil time.Time
	// Stopped is set once nothing of the pod runs and nothing will.
	Stopped bool
	// Clean is set once nothing of a terminating pod is left on the node: its
	// API object may be deleted.
	Clean bool
}
