package ingressclass

import (
	"fmt"
	"slices"
	"strings"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// ConfirmWithin is how long a status waits for a peer that does not confirm that it has the rules.
const ConfirmWithin = 5 * time.Second

// ConfirmedAnnotation lists, apart by spaces, new Ingresses that a peer serves on its machine's ports, each
// by [NameGeneration]. It is on the EndpointSlice of [NameConfirmation], which has no Service and no endpoints.
const ConfirmedAnnotation = "mesh.skein.dev/serves-ingresses"

// NameConfirmation returns the name of the EndpointSlice in which a peer confirms Ingresses.
func NameConfirmation(peer string) types.NamespacedName {
	return types.NamespacedName{Namespace: metav1.NamespaceSystem, Name: "ingresses." + peer}
}

// NeedsConfirmation reports whether an Ingress waits for its first addresses.
func NeedsConfirmation(i *networkingv1.Ingress) bool { return len(i.Status.LoadBalancer.Ingress) == 0 }

// NameGeneration returns what stands for the present rules of an Ingress in a confirmation.
func NameGeneration(i *networkingv1.Ingress) string { return fmt.Sprintf("%s/%d", i.UID, i.Generation) }

// Confirms reports whether a peer's slice, which may be nil, lists all of these generations.
func Confirms(slice *discoveryv1.EndpointSlice, generations ...string) bool {
	var listed []string
	if slice != nil {
		listed = strings.Fields(slice.Annotations[ConfirmedAnnotation])
	}
	return !slices.ContainsFunc(generations, func(g string) bool { return !slices.Contains(listed, g) })
}
