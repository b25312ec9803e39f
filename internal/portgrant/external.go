package portgrant

import (
	"net/netip"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ExternalConditionType is that of the condition which has an [External].
const ExternalConditionType = "mesh.skein.dev/HTTPPortsGranted"

// External says at which of its externalIPs a Service has a machine's port 80 or 443, where Ingresses would
// be served.
type External struct {
	// Decided is false of a Service that asks for no such port, or that the controller has not seen yet.
	Decided bool
	Ports   []netip.AddrPort
}

// ReadExternal returns what is on record in the status of a Service.
func ReadExternal(svc *corev1.Service) External {
	c := meta.FindStatusCondition(svc.Status.Conditions, ExternalConditionType)
	if c == nil {
		return External{}
	}
	out := External{Decided: true}
	for text := range strings.FieldsSeq(c.Message) {
		if port, err := netip.ParseAddrPort(text); err == nil {
			out.Ports = append(out.Ports, port)
		}
	}
	return out
}

// Patch returns the element of status.conditions in a strategic merge patch that puts e on record.
func (e External) Patch(now time.Time) any {
	if !e.Decided {
		return map[string]string{"type": ExternalConditionType, "$patch": "delete"}
	}
	c := metav1.Condition{Type: ExternalConditionType, Status: metav1.ConditionFalse, Reason: "TakenByIngresses", LastTransitionTime: metav1.NewTime(now)}
	var names []string
	for _, port := range e.Ports {
		c.Status, c.Reason, names = metav1.ConditionTrue, "BeforeIngresses", append(names, port.String())
	}
	c.Message = strings.Join(names, " ")
	return c
}
