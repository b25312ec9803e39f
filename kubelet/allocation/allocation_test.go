package allocation_test

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/kubelet/allocation"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/spec"
	"skein.dev/skein/tests/transcript"
)

// resized is a running pod whose resources change. Its containers have ids that
// are their names.
type resized struct {
	pod   *corev1.Pod // as the API has it
	state allocation.Pod
}

// TestResizes replays requests for other resources. The head is the pod; the
// commands are
//
//	ask NAME RESOURCES  the spec of a container changes; "pod" is the pod's own
//	grant | defer WHY   the node decides
//	actuated NAME       the runtime has the new limits of a container, or of "pod"
//	report              the status in the API shows the allocated resources
//	restart             the kubelet forgets everything and sees the pod again
func TestResizes(t *testing.T) {
	transcript.Run(t, "testdata/*.txt", func(_ *testing.T, pod corev1.Pod) transcript.Command {
		r := &resized{pod: &pod}
		r.state.Record(r.pod)
		return func(out io.Writer, line string) error {
			if err := r.do(line); err != nil {
				return err
			}
			r.show(out)
			return nil
		}
	})
}

func (r *resized) do(line string) error {
	verb, rest, _ := strings.Cut(line, " ")
	name, text, _ := strings.Cut(rest, " ")
	switch verb {
	case "show":
	case "ask":
		r.pod = r.pod.DeepCopy()
		var want corev1.ResourceRequirements
		if err := yaml.UnmarshalStrict([]byte(text), &want); err != nil {
			return err
		}
		if name == "pod" {
			r.pod.Spec.Resources = &want
		} else {
			spec.Container(r.pod, name).Resources = want
		}
		r.state.Record(r.pod)
	case "grant":
		r.state.Grant(r.state.Apply(r.pod), r.pod, 1<<30, true)
	case "defer":
		r.state.Defer(&lifecycle.Rejection{Reason: rest})
	case "actuated":
		if name == "pod" {
			r.state.PodActuated(r.state.Apply(r.pod))
		} else {
			r.state.Actuated(r.state.Apply(r.pod), name)
		}
	case "report":
		r.pod = r.pod.DeepCopy()
		r.pod.Status.ContainerStatuses = nil
		in := r.input()
		for name, res := range in.Allocated {
			r.pod.Status.ContainerStatuses = append(r.pod.Status.ContainerStatuses, corev1.ContainerStatus{
				Name: name, Resources: &res, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
			})
		}
		r.pod.Status.Resources = in.AllocatedPod
	case "restart":
		r.state = allocation.Pod{}
		r.state.Record(r.pod)
	default:
		return fmt.Errorf("unknown command %s", verb)
	}
	return nil
}

func (r *resized) input() lifecycle.Input {
	var in lifecycle.Input
	for c := range spec.Containers(r.pod) {
		in.Containers = append(in.Containers, lifecycle.Container{ID: c.Name, Name: c.Name, State: lifecycle.Running})
	}
	r.state.Fill(&in)
	return in
}

func (r *resized) show(out io.Writer) {
	in := r.input()
	for _, name := range slices.Sorted(maps.Keys(in.Allocated)) {
		fmt.Fprintf(out, "%s has %s", name, resizableAmounts(in.Allocated[name]))
		if parts, ok := in.Unactuated[name]; ok {
			fmt.Fprintf(out, ", to be applied: cpu=%v memory=%v", parts.CPU, parts.Memory)
		}
		fmt.Fprintln(out)
	}
	if in.AllocatedPod != nil {
		fmt.Fprintf(out, "the pod has %s\n", resizableAmounts(*in.AllocatedPod))
	}
	if in.PendingResize != nil {
		fmt.Fprintf(out, "waiting: %s\n", in.PendingResize.Reason)
	}
	if w := r.state.Widened(r.state.Apply(r.pod)); w != nil {
		fmt.Fprintf(out, "cgroup meanwhile: shares=%d quota=%d memory=%dMi\n", w.CpuShares, w.CpuQuota, w.MemoryLimitInBytes>>20)
	}
	if r.state.Apply(r.pod) != r.pod {
		fmt.Fprintln(out, "the spec asks for something else")
	}
}

func resizableAmounts(r corev1.ResourceRequirements) string {
	list := func(l corev1.ResourceList) string {
		var out []string
		for _, name := range slices.Sorted(maps.Keys(l)) {
			q := l[name]
			out = append(out, string(name)+"="+q.String())
		}
		return strings.Join(out, ",")
	}
	return fmt.Sprintf("requests{%s} limits{%s}", list(r.Requests), list(r.Limits))
}
