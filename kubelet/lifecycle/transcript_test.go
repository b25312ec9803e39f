package lifecycle_test

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/tests/transcript"
)

// TestTranscripts replays whole lives of pods. The head is the pod. The world
// below does what the machine plans at once, except where a command said that it
// fails.
func TestTranscripts(t *testing.T) {
	transcript.Run(t, "testdata/*.txt", func(_ *testing.T, pod corev1.Pod) transcript.Command {
		w := newWorld(&pod)
		return func(out io.Writer, line string) error {
			w.out = out
			return w.command(strings.Fields(line))
		}
	})
}

// world is a runtime that is as simple as possible.
type world struct {
	out   io.Writer
	m     *lifecycle.Machine
	in    lifecycle.Input
	now   time.Time
	start time.Time
	ids   int
	fails map[string]string // action prefix -> reason
	slow  map[string]bool   // containers that do not stop when told
	hooks map[string]bool   // containers whose postStart hook takes its time
	last  string
}

func newWorld(pod *corev1.Pod) *world {
	start := time.Date(2026, 11, 1, 12, 0, 0, 0, time.UTC)
	return &world{
		out: io.Discard, m: lifecycle.New(), now: start, start: start, fails: map[string]string{}, slow: map[string]bool{}, hooks: map[string]bool{},
		in: lifecycle.Input{Pod: pod, PostStartRunning: map[string]bool{}, Probes: map[string]lifecycle.Probes{}, Runtime: "test", HostIPs: []string{"192.0.2.1"}},
	}
}

func (w *world) command(f []string) error {
	arg := func(i int) string {
		if i < len(f) {
			return f[i]
		}
		return ""
	}
	switch f[0] {
	case "sync":
	case "wait": // a time that passes, with the wakes that the machine asked for
		d, err := time.ParseDuration(arg(1))
		if err != nil {
			return err
		}
		return w.wait(d)
	case "exit":
		code, err := strconv.Atoi(arg(2))
		if err != nil {
			return err
		}
		return w.exit(arg(1), int32(code))
	case "probe":
		return w.probe(arg(1), arg(2))
	case "fail": // fail start app ErrImagePull; fail cleanup - Error; fail nothing
		if arg(1) == "nothing" {
			clear(w.fails)
			break
		}
		w.fails[strings.TrimRight(arg(1)+" "+arg(2), " -")] = arg(3)
		return nil
	case "slow":
		w.slow[arg(1)] = true
		return nil
	case "delete":
		grace, err := strconv.ParseInt(arg(1), 10, 64)
		if err != nil {
			return err
		}
		at := metav1.NewTime(w.now)
		w.in.Pod.DeletionTimestamp, w.in.Pod.DeletionGracePeriodSeconds = &at, &grace
	case "gone":
		w.in.Gone = true
	case "hook": // hook runs|done app: the container's postStart hook
		return w.hook(arg(1) == "runs", arg(2))
	case "debug": // debug name: somebody adds an ephemeral container
		w.in.Pod.Spec.EphemeralContainers = append(w.in.Pod.Spec.EphemeralContainers, corev1.EphemeralContainer{
			EphemeralContainerCommon: corev1.EphemeralContainerCommon{Name: arg(1), Image: "i"},
		})
	case "reject": // reject Reason: the node does not admit the pod
		w.in.Rejected = &lifecycle.Rejection{Reason: arg(1), Message: "not here"}
	case "gate": // gate name True: another component sets a readiness gate
		w.in.Pod.Status.Conditions = append(slices.DeleteFunc(w.in.Pod.Status.Conditions, func(c corev1.PodCondition) bool {
			return string(c.Type) == arg(1)
		}), corev1.PodCondition{Type: corev1.PodConditionType(arg(1)), Status: corev1.ConditionStatus(arg(2))})
	case "resize": // resize app cpu|memory: other limits have been allocated
		for _, c := range w.in.Containers {
			if c.Name == arg(1) && c.State == lifecycle.Running {
				w.in.Unactuated = map[string]lifecycle.ResizedParts{c.ID: {CPU: arg(2) == "cpu", Memory: arg(2) == "memory"}}
			}
		}
		w.in.PodUnactuated = true
	case "defer": // defer Infeasible: the node does not grant a resize; defer: it does
		w.in.PendingResize = nil
		if arg(1) != "" {
			w.in.PendingResize = &lifecycle.Rejection{Reason: arg(1), Message: "too much"}
		}
	case "hold": // hold on|off: no sandbox may be made
		w.in.HoldSandbox = map[string]string{"on": "not verified"}[arg(1)]
	case "devices": // the pod has some
		w.in.HoldsDevices = true
	case "runtime-loses-all":
		w.in.Containers, w.in.Sandboxes = nil, nil
	case "evict":
		w.in.Evicted = &lifecycle.Rejection{Reason: lifecycle.ReasonEvicted, Message: "the node runs short"}
	case "sandbox-dies":
		w.in.Sandboxes[0].Ready = false
	case "kubelet-restarts":
		w.m = lifecycle.New()
	case "image": // image app other:2
		for i := range w.in.Pod.Spec.Containers {
			if w.in.Pod.Spec.Containers[i].Name == arg(1) {
				w.in.Pod.Spec.Containers[i].Image = arg(2)
			}
		}
	default:
		return fmt.Errorf("unknown command")
	}
	return w.sync()
}

// sync plans and acts until nothing is left to do.
func (w *world) sync() error {
	for range 30 {
		p := w.m.Plan(w.in, w.now)
		w.in.Pod.Status = p.Status
		w.show(p)
		if len(p.Actions) == 0 {
			return nil
		}
		for _, a := range p.Actions {
			fmt.Fprintln(w.out, a)
			if !w.do(a) && a.Op != lifecycle.Start {
				break
			}
		}
	}
	return fmt.Errorf("the machine never rests")
}

func (w *world) wait(d time.Duration) error {
	for end := w.now.Add(d); ; {
		p := w.m.Plan(w.in, w.now)
		if p.WakeAt.IsZero() || p.WakeAt.After(end) {
			w.now = end
			return w.sync()
		}
		w.now = p.WakeAt
		if err := w.sync(); err != nil {
			return err
		}
	}
}

func (w *world) show(p lifecycle.Plan) {
	var b strings.Builder
	fmt.Fprintf(&b, "%s", p.Status.Phase)
	if p.Status.Reason != "" {
		fmt.Fprintf(&b, "(%s)", p.Status.Reason)
	}
	for _, c := range p.Status.Conditions {
		switch c.Type {
		case corev1.PodReady:
			fmt.Fprintf(&b, " ready=%s", c.Status)
		case corev1.PodResizePending, corev1.PodResizeInProgress:
			fmt.Fprintf(&b, " %s", c.Type)
		default:
		}
	}
	for _, list := range [][]corev1.ContainerStatus{p.Status.InitContainerStatuses, p.Status.ContainerStatuses, p.Status.EphemeralContainerStatuses} {
		for _, c := range list {
			fmt.Fprintf(&b, " %s=%s", c.Name, state(c))
		}
	}
	if p.Clean {
		b.WriteString(" clean")
	}
	if s := b.String(); s != w.last {
		fmt.Fprintf(w.out, "[%v] %s\n", w.now.Sub(w.start), s)
		w.last = s
	}
}

func state(c corev1.ContainerStatus) string {
	s := "running"
	switch {
	case c.State.Waiting != nil:
		s = c.State.Waiting.Reason
	case c.State.Terminated != nil:
		s = fmt.Sprintf("%s:%d", c.State.Terminated.Reason, c.State.Terminated.ExitCode)
	}
	if c.RestartCount > 0 {
		s += fmt.Sprintf("/%d", c.RestartCount)
	}
	return s
}

// do does an action and tells the machine.
func (w *world) do(a lifecycle.Action) bool {
	if reason, ok := w.fails[strings.TrimSpace(string(a.Op)+" "+a.Name)]; ok {
		if reason == lifecycle.ReasonRunError { // the runtime keeps what it could not start
			w.ids++
			w.in.Containers = slices.Insert(w.in.Containers, 0, lifecycle.Container{
				ID: fmt.Sprintf("c%d", w.ids), Name: a.Name, SandboxID: a.ID, Attempt: a.Attempt, State: lifecycle.Exited,
				CreatedAt: w.now, FinishedAt: w.now, Hash: w.hash(a.Name), ExitCode: 128, Reason: "StartError",
			})
		}
		w.m.Failed(lifecycle.Failure{Action: a, Reason: reason, Message: "it failed"}, w.now)
		return false
	}
	at := func(id string) int {
		return slices.IndexFunc(w.in.Containers, func(c lifecycle.Container) bool { return c.ID == id })
	}
	switch a.Op {
	case lifecycle.CreateSandbox:
		w.ids++
		w.in.Sandboxes = slices.Insert(w.in.Sandboxes, 0, lifecycle.Sandbox{
			ID: fmt.Sprintf("s%d", w.ids), Attempt: a.Attempt, Ready: true, CreatedAt: w.now, IPs: []string{"10.0.0.9"},
		})
	case lifecycle.Start:
		w.ids++
		c := lifecycle.Container{
			ID: fmt.Sprintf("c%d", w.ids), Name: a.Name, SandboxID: a.ID, Attempt: a.Attempt, State: lifecycle.Running,
			CreatedAt: w.now, StartedAt: w.now, Hash: w.hash(a.Name),
		}
		w.in.Containers = slices.Insert(w.in.Containers, 0, c)
		if w.hooks[a.Name] {
			w.in.PostStartRunning[c.ID] = true
		}
	case lifecycle.Kill:
		if i := at(a.ID); !w.slow[a.Name] || a.Grace == 0 {
			w.end(i, 143)
		}
		return true // the machine hears of it by the container's end
	case lifecycle.Remove:
		w.in.Containers = slices.Delete(w.in.Containers, at(a.ID), at(a.ID)+1)
	case lifecycle.StopSandbox:
		for i := range w.in.Sandboxes {
			if w.in.Sandboxes[i].ID == a.ID {
				w.in.Sandboxes[i].Ready = false
			}
		}
		for i, c := range w.in.Containers {
			if c.SandboxID == a.ID && c.State == lifecycle.Running {
				w.end(i, 137)
			}
		}
	case lifecycle.ReleaseDevices:
		w.in.HoldsDevices = false
	case lifecycle.Resize:
		if a.ID == "" {
			w.in.PodUnactuated = false
		}
		delete(w.in.Unactuated, a.ID)
	case lifecycle.RemoveSandbox:
		w.in.Sandboxes = slices.DeleteFunc(w.in.Sandboxes, func(s lifecycle.Sandbox) bool { return s.ID == a.ID })
	default:
	}
	w.m.Done(a)
	return true
}

func (w *world) hash(name string) string {
	for _, list := range [][]corev1.Container{w.in.Pod.Spec.InitContainers, w.in.Pod.Spec.Containers} {
		for i := range list {
			if list[i].Name == name {
				return lifecycle.Hash(&list[i])
			}
		}
	}
	return ""
}

func (w *world) end(i int, code int32) {
	c := &w.in.Containers[i]
	c.State, c.ExitCode, c.FinishedAt = lifecycle.Exited, code, w.now
}

func (w *world) exit(name string, code int32) error {
	for i := range w.in.Containers {
		if c := &w.in.Containers[i]; c.Name == name && c.State == lifecycle.Running {
			w.end(i, code)
			return w.sync()
		}
	}
	return fmt.Errorf("no running container %s", name)
}

// hook begins or ends the hook of a container, of the next one to start if
// none runs.
func (w *world) hook(runs bool, name string) error {
	if runs {
		w.hooks[name] = true
		return nil
	}
	delete(w.hooks, name)
	clear(w.in.PostStartRunning)
	return w.sync()
}

func (w *world) probe(name, what string) error {
	for i := range w.in.Containers {
		c := &w.in.Containers[i]
		if c.Name != name || c.State != lifecycle.Running {
			continue
		}
		p := w.in.Probes[c.ID]
		yes, no := true, false
		switch what {
		case "ready":
			p.Ready = &yes
		case "unready":
			p.Ready = &no
		case "started":
			p.Started = &yes
		case "dead":
			p.Unhealthy = "failed liveness probe"
		}
		w.in.Probes[c.ID] = p
		return w.sync()
	}
	return fmt.Errorf("no running container %s", name)
}
