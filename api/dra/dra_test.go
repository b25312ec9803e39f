package dra_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"skein.dev/skein/api/dra"
)

func TestNamesOfClaimsAreValidAndDiffer(t *testing.T) {
	seen := map[string]bool{}
	long := strings.Repeat("x", 62)
	for _, name := range []string{"p", long, strings.Repeat("a.", 100) + "a", "b" + strings.Repeat("a.", 100) + "a"} {
		for _, uid := range []string{"1", "2"} {
			pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name + uid)}}
			for _, got := range []string{dra.ExtendedClaimName(pod), dra.ClaimName(pod, "extended-resources"), dra.ClaimName(pod, long+"a"), dra.ClaimName(pod, long+"b")} {
				if problems := validation.IsDNS1123Subdomain(got); seen[got] || len(got) > 63 || len(problems) > 0 {
					t.Errorf("%s: given before: %v; %d characters; %v", got, seen[got], len(got), problems)
				}
				seen[got] = true
			}
		}
	}
}
