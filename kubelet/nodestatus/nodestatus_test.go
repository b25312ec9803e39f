package nodestatus_test

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/nodestatus"
	"skein.dev/skein/tests/transcript"
)

type head struct {
	Capacity, Allocatable corev1.ResourceList
	Addresses             []string
	Port                  int32
}

// TestTheStatusOfANode replays what happens to a node. The commands are
//
//	wait DURATION         time passes
//	runtime NAME VERSION  the runtime answers; nothing: it does not
//	network REASON        the runtime's network is broken; nothing: it works
//	pressure TYPE...      the pressure conditions
//	boot ID               the machine has been started
//	advertise NAME N      a device plugin adds an extended resource
//
// Each prints what has changed in the status, and the events about it.
func TestTheStatusOfANode(t *testing.T) {
	transcript.Run(t, "testdata/*.txt", func(_ *testing.T, h head) transcript.Command {
		now := time.Date(2026, 11, 1, 12, 0, 0, 0, time.UTC)
		f := nodestatus.Facts{Name: "n1", Addresses: h.Addresses, Port: h.Port, Capacity: h.Capacity, Allocatable: h.Allocatable}
		f.NotReady = errors.New("container runtime is down")
		var st corev1.NodeStatus
		var shown []string
		return func(out io.Writer, line string) error {
			verb, rest, _ := strings.Cut(line, " ")
			before, pressed := st.DeepCopy(), f.Pressure
			switch verb {
			case "show":
			case "wait":
				d, err := time.ParseDuration(rest)
				if err != nil {
					return err
				}
				now = now.Add(d)
			case "runtime":
				f.NotReady = errors.New("container runtime is down")
				if name, version, ok := strings.Cut(rest, " "); ok {
					f.NotReady, f.Runtime = nil, cri.Health{Name: name, Version: version, Handlers: []*runtimeapi.RuntimeHandler{
						{Name: "runsc"}, {Features: &runtimeapi.RuntimeHandlerFeatures{UserNamespaces: true}},
					}}
				}
			case "network":
				f.NotReady = nil
				if rest != "" {
					f.NotReady = errors.New(rest)
				}
			case "pressure":
				f.Pressure = nil
				for c := range strings.FieldsSeq(rest) {
					f.Pressure = append(f.Pressure, corev1.NodeConditionType(c))
				}
			case "boot":
				f.System.BootID = rest
			case "advertise":
				name, n, _ := strings.Cut(rest, " ")
				st.Capacity[corev1.ResourceName(name)] = resource.MustParse(n)
			default:
				return fmt.Errorf("unknown command %s", verb)
			}
			f.Apply(&st, now)
			lines := describe(&st)
			for _, l := range lines {
				if !slices.Contains(shown, l) {
					fmt.Fprintln(out, l)
				}
			}
			shown = lines
			for _, e := range slices.Concat(nodestatus.PressureEvents("n1", pressed, f.Pressure), nodestatus.Events("n1", before, &st)) {
				fmt.Fprintf(out, "event %s %s: %s\n", e.Type, e.Reason, e.Message)
			}
			return nil
		}
	})
}

func describe(st *corev1.NodeStatus) []string {
	list := func(l corev1.ResourceList) string {
		var out []string
		for _, name := range slices.Sorted(maps.Keys(l)) {
			q := l[name]
			out = append(out, string(name)+"="+q.String())
		}
		return strings.Join(out, " ")
	}
	out := []string{"capacity " + list(st.Capacity), "allocatable " + list(st.Allocatable)}
	for _, a := range st.Addresses {
		out = append(out, fmt.Sprintf("address %s %s", a.Type, a.Address))
	}
	out = append(out, fmt.Sprintf("port %d, runtime %q, boot %q", st.DaemonEndpoints.KubeletEndpoint.Port, st.NodeInfo.ContainerRuntimeVersion, st.NodeInfo.BootID))
	for _, h := range st.RuntimeHandlers {
		out = append(out, fmt.Sprintf("handler %q userNamespaces=%v", h.Name, *h.Features.UserNamespaces))
	}
	for _, c := range st.Conditions {
		out = append(out, fmt.Sprintf("%s=%s %s since %s, written %s: %s", c.Type, c.Status, c.Reason,
			c.LastTransitionTime.Format("15:04:05"), c.LastHeartbeatTime.Format("15:04:05"), c.Message))
	}
	return out
}

func TestTheAddressesOfACloudStayUntilTheMachineMoves(t *testing.T) {
	clouds := []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.0.0.5"}, {Type: corev1.NodeHostName, Address: "ip-10-0-0-5"}}
	st := corev1.NodeStatus{Addresses: slices.Clone(clouds)}
	f := nodestatus.Facts{Name: "n1", InCloud: true, Addresses: []string{"10.0.0.5", "fd00::5"}}
	if f.Apply(&st, time.Time{}); !slices.Equal(st.Addresses, clouds) {
		t.Errorf("got %v, want the cloud's", st.Addresses)
	}
	f.Addresses = []string{"10.0.0.6"}
	if f.Apply(&st, time.Time{}); st.Addresses[0].Address != "10.0.0.6" {
		t.Errorf("after a move: got %v", st.Addresses)
	}
}
