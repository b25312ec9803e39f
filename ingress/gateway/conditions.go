package gateway

import (
	"fmt"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The conditions that all kinds share. One that is true has its own name as its reason.
const (
	accepted     = "Accepted"
	programmed   = "Programmed"
	resolvedRefs = "ResolvedRefs"
)

// fault is why a condition does not hold; nil: it does.
type fault struct{ reason, message string }

// maxMessage bounds a message, which may quote what users have written.
const maxMessage = 1024

func newFault[R ~string](reason R, format string, args ...any) *fault {
	return &fault{reason: string(reason), message: fmt.Sprintf("%.*s", maxMessage, fmt.Sprintf(format, args...))}
}

// conditions edits a list of conditions. It leaves those of other types alone, and the times of those
// that stay as they are.
type conditions struct {
	list       *[]metav1.Condition
	generation int64
	now        metav1.Time
}

func (t *translator) editConditions(list *[]metav1.Condition, of metav1.Object) conditions {
	return conditions{list: list, generation: of.GetGeneration(), now: t.now}
}

// set makes a condition true, or false if there is a fault.
func (c conditions) set(kind string, f *fault) {
	if f == nil {
		c.put(kind, metav1.ConditionTrue, &fault{reason: kind})
	} else {
		c.put(kind, metav1.ConditionFalse, f)
	}
}

// warn makes a condition true if there is a fault, and else removes it.
func (c conditions) warn(kind string, f *fault) {
	if f == nil {
		meta.RemoveStatusCondition(c.list, kind)
	} else {
		c.put(kind, metav1.ConditionTrue, f)
	}
}

func (c conditions) put(kind string, status metav1.ConditionStatus, why *fault) {
	meta.SetStatusCondition(c.list, metav1.Condition{
		Type: kind, Status: status, Reason: why.reason, Message: why.message, ObservedGeneration: c.generation, LastTransitionTime: c.now,
	})
}
