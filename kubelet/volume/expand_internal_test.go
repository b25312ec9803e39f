package volume

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"skein.dev/skein/kubelet/csi"
)

// expansion is a claim with a driver that always gives the same answer.
type expansion struct {
	Objects
	Drivers

	claim  *corev1.PersistentVolumeClaim
	answer codes.Code
	writes []string
}

func (e *expansion) Expand(_ context.Context, _ csi.Request, size resource.Quantity) (resource.Quantity, error) {
	return size, status.Error(e.answer, "so it is")
}

func (e *expansion) UpdateClaimStatus(_ context.Context, c *corev1.PersistentVolumeClaim) (*corev1.PersistentVolumeClaim, error) {
	words := fmt.Sprint(c.Status.Capacity.Storage(), " ", c.Status.AllocatedResourceStatuses[corev1.ResourceStorage])
	if len(c.Status.Conditions) > 0 {
		words += "!"
	}
	e.claim, e.writes = c, append(e.writes, strings.TrimSpace(words))
	return c, nil
}

func TestAClaimTellsHowFarItsExpansionIs(t *testing.T) {
	size := func(s string) corev1.ResourceList {
		return corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(s)}
	}
	for _, row := range []struct {
		rule, request string
		status        corev1.ClaimResourceStatus
		answer        codes.Code
		want          string // what is written; !: with an error
	}{
		{"it is begun and ended", "9", "NodeResizePending", codes.OK, "1 NodeResizeInProgress, 9"},
		{"a resizer need not keep the status", "9", "", codes.OK, "9"},
		{"the resizer ends its part first", "9", "ControllerResizeInProgress", codes.OK, ""},
		{"an impossible size is given up", "9", "NodeResizeInProgress", codes.OutOfRange, "1 NodeResizeInfeasible!"},
		{"but not where no resizer would go on", "9", "", codes.OutOfRange, "1 !"},
		{"another failure is told once", "9", "NodeResizeInProgress", codes.Internal, "1 NodeResizeInProgress!"},
		{"and given up if the user asks for less", "5", "NodeResizeInProgress", codes.Internal, "1 NodeResizeInProgress!, 1 NodeResizeInfeasible!"},
		{"no answer is no failure", "5", "NodeResizeInProgress", codes.DeadlineExceeded, ""},
	} {
		e := &expansion{claim: &corev1.PersistentVolumeClaim{}, answer: row.answer}
		e.claim.Spec.Resources.Requests, e.claim.Status.Capacity = size(row.request), size("1")
		e.claim.Status.AllocatedResourceStatuses = map[corev1.ResourceName]corev1.ClaimResourceStatus{corev1.ResourceStorage: row.status}
		s := &Set{cfg: Config{Objects: e, CSI: e}}
		for range 3 {
			_ = s.expandCSI(t.Context(), e.claim, csi.Request{Volume: &corev1.PersistentVolume{Spec: corev1.PersistentVolumeSpec{Capacity: size("9")}}})
		}
		if got := strings.Join(e.writes, ", "); got != row.want {
			t.Errorf("%s: got %q, want %q", row.rule, got, row.want)
		}
	}
}
