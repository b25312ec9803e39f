// Package portgrant records in the status of a Service which ports the mesh's load balancer has given it.
//
// Its invariant: tenants write a Service's spec but not its status, so no edit makes a port theirs.
package portgrant

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ConditionType is that of the condition which has a Grant.
const ConditionType = "mesh.skein.dev/PortsGranted"

// Place says at which addresses ports are granted.
type Place string

// The places.
const (
	OnMachines Place = "OnMachines"
	InPool     Place = "InPool"
)

// Grant has the ports that a Service keeps against later claims, also while it has no address. The zero
// value has none.
type Grant struct {
	Place Place
	Since time.Time
	ports []string // sorted, as Name has them
}

// Name returns a port like "80/TCP".
func Name(p corev1.ServicePort) string {
	return fmt.Sprintf("%d/%s", p.Port, cmp.Or(p.Protocol, corev1.ProtocolTCP))
}

// New returns the grant of some ports.
func New(at Place, since time.Time, ports []corev1.ServicePort) Grant {
	if len(ports) == 0 {
		return Grant{}
	}
	g := Grant{Place: at, Since: since}
	for _, p := range ports {
		g.ports = append(g.ports, Name(p))
	}
	slices.Sort(g.ports)
	return g
}

// Read returns the grant in the status of a Service. One that got its addresses from an earlier version has none.
func Read(svc *corev1.Service) Grant {
	c := meta.FindStatusCondition(svc.Status.Conditions, ConditionType)
	if c == nil {
		return Grant{}
	}
	return Grant{Place(c.Reason), c.LastTransitionTime.Time, slices.Sorted(strings.FieldsSeq(c.Message))}
}

// IsZero reports whether there is no grant.
func (g Grant) IsZero() bool { return g.Place == "" }

// Equal reports whether both have the same ports at the same place, since the same second.
func (g Grant) Equal(o Grant) bool {
	return g.Place == o.Place && g.Since.Unix() == o.Since.Unix() && slices.Equal(g.ports, o.ports)
}

// Has reports whether the port is granted.
func (g Grant) Has(p corev1.ServicePort) bool {
	_, found := slices.BinarySearch(g.ports, Name(p))
	return found
}

// Select returns those of the ports that are granted.
func (g Grant) Select(ports []corev1.ServicePort) []corev1.ServicePort {
	return slices.DeleteFunc(slices.Clone(ports), func(p corev1.ServicePort) bool { return !g.Has(p) })
}

// Patch returns the element of status.conditions in a strategic merge patch that records the grant, or
// removes the record if there is none.
func (g Grant) Patch() any {
	if g.IsZero() {
		return map[string]string{"type": ConditionType, "$patch": "delete"}
	}
	return g.Condition()
}

// Condition returns the record of a grant that is not zero.
func (g Grant) Condition() metav1.Condition {
	return metav1.Condition{
		Type: ConditionType, Status: metav1.ConditionTrue, Reason: string(g.Place), Message: strings.Join(g.ports, " "), LastTransitionTime: metav1.NewTime(g.Since),
	}
}
