// Package vertical has what admission and the controller of vertical pod
// autoscalers share: whose a pod is, and which resources a recommendation gives it.
// The kinds are upstream's, autoscaling.k8s.io/v1.
//
// Its invariant: it is pure, and both use it, so that a pod that is made anew gets
// what the controller has evicted it for.
package vertical

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	vpav1 "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/apis/autoscaling.k8s.io/v1"
)

// Autoscaler is upstream's VerticalPodAutoscaler.
type Autoscaler = vpav1.VerticalPodAutoscaler

// Resource returns the resource of autoscalers.
func Resource() schema.GroupVersionResource {
	return vpav1.SchemeGroupVersion.WithResource("verticalpodautoscalers")
}

// ModeOf returns an autoscaler's update mode with its default. Auto is an older
// name of Recreate.
func ModeOf(v *Autoscaler) vpav1.UpdateMode {
	p := v.Spec.UpdatePolicy
	if p == nil || p.UpdateMode == nil || *p.UpdateMode == "" || *p.UpdateMode == "Auto" {
		return vpav1.UpdateModeRecreate
	}
	return *p.UpdateMode
}

// Policy is the resource policy of one container.
type Policy struct{ vpav1.ContainerResourcePolicy }

// PolicyOf returns the container's own policy, or else that for all containers.
func PolicyOf(v *Autoscaler, container string) (found Policy) {
	if v.Spec.ResourcePolicy == nil {
		return found
	}
	for _, p := range v.Spec.ResourcePolicy.ContainerPolicies {
		switch p.ContainerName {
		case container:
			return Policy{p}
		case vpav1.DefaultContainerResourcePolicy:
			found = Policy{p}
		}
	}
	return found
}

// Resources returns what the policy lets the autoscaler change.
func (p Policy) Resources() []corev1.ResourceName {
	if p.Mode != nil && *p.Mode == vpav1.ContainerScalingModeOff {
		return nil
	}
	return slices.DeleteFunc(scaledResources(), func(r corev1.ResourceName) bool {
		return p.ControlledResources != nil && !slices.Contains(*p.ControlledResources, r)
	})
}

func scaledResources() []corev1.ResourceName {
	return []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory}
}

// Clamp returns the nearest amount that the policy allows.
func (p Policy) Clamp(r corev1.ResourceName, amount int64) int64 {
	return clampAmount(amount, Amount(p.MinAllowed, r), Amount(p.MaxAllowed, r))
}

// Check returns what is wrong with an autoscaler that the definition of its kind lets in.
func Check(v *Autoscaler) error {
	switch s := &v.Spec; {
	case s.TargetRef == nil:
		return errors.New("spec.targetRef is required")
	case len(s.Recommenders) > 1:
		return errors.New("spec.recommenders: at most one is allowed")
	case s.UpdatePolicy != nil && s.UpdatePolicy.MinReplicas != nil && *s.UpdatePolicy.MinReplicas < 1:
		return errors.New("spec.updatePolicy.minReplicas must be positive")
	case s.StartupBoost != nil:
		return errNoBoost
	case s.ResourcePolicy == nil:
		return nil
	}
	for i, p := range v.Spec.ResourcePolicy.ContainerPolicies {
		if err := checkPolicy(Policy{p}); err != nil {
			return fmt.Errorf("spec.resourcePolicy.containerPolicies[%d]: %w", i, err)
		}
	}
	return nil
}

var errNoBoost = errors.New("startupBoost is not supported by the built-in autoscaler")

func checkPolicy(p Policy) error {
	switch {
	case p.ContainerName == "":
		return errors.New("containerName is required")
	case p.StartupBoost != nil:
		return errNoBoost
	case p.OOMBumpUpRatio != nil && (p.OOMBumpUpRatio.IsZero() || p.OOMBumpUpRatio.AsApproximateFloat64() < 1):
		return errors.New("oomBumpUpRatio must be at least 1")
	case p.OOMMinBumpUp != nil && p.OOMMinBumpUp.Sign() < 0:
		return errors.New("oomMinBumpUp must not be negative")
	case p.ControlledResources != nil && slices.ContainsFunc(*p.ControlledResources, func(r corev1.ResourceName) bool { return !slices.Contains(scaledResources(), r) }):
		return errors.New("controlledResources: only cpu and memory can be controlled")
	}
	for _, r := range scaledResources() {
		if most, ok := p.MaxAllowed[r]; ok && (most.Sign() < 0 || Amount(p.MaxAllowed, r) < Amount(p.MinAllowed, r)) {
			return fmt.Errorf("maxAllowed of %s is less than minAllowed", r)
		}
	}
	return nil
}

// FindWorkload returns an object of the pod's namespace, nil if there is none or if its kind
// is none of Kubernetes' own workloads.
type FindWorkload func(kind schema.GroupKind, name string) metav1.Object

// maxOwners bounds a chain of owners, which users can make a circle.
const maxOwners = 5

// Choose returns the autoscaler of a pod: of those whose target controls the pod, directly or
// through workloads, the oldest that changes pods, or else the oldest. It returns nil if there is none.
func Choose(all []*Autoscaler, pod metav1.Object, find FindWorkload) (chosen *Autoscaler) {
	for obj, n := pod, 0; obj != nil && n < maxOwners; n++ {
		owner := metav1.GetControllerOfNoCopy(obj)
		if owner == nil {
			break
		}
		kind := schema.FromAPIVersionAndKind(owner.APIVersion, owner.Kind).GroupKind()
		for _, v := range all {
			if t := v.Spec.TargetRef; t != nil && t.Name == owner.Name && isKind(t.APIVersion, t.Kind, kind) && (chosen == nil || precedes(v, chosen)) {
				chosen = v
			}
		}
		obj = find(kind, owner.Name)
	}
	return chosen
}

// isKind reports whether a reference means the kind. Many manifests leave its apiVersion out.
func isKind(apiVersion, name string, kind schema.GroupKind) bool {
	return name == kind.Kind && (apiVersion == "" || schema.FromAPIVersionAndKind(apiVersion, name).Group == kind.Group)
}

func precedes(a, b *Autoscaler) bool {
	if off := ModeOf(b) == vpav1.UpdateModeOff; off != (ModeOf(a) == vpav1.UpdateModeOff) {
		return off
	}
	if !a.CreationTimestamp.Equal(&b.CreationTimestamp) {
		return a.CreationTimestamp.Before(&b.CreationTimestamp)
	}
	return a.Name < b.Name
}

// FindInstallation returns the Deployment of upstream's default recommender or of its
// updater, nil if none runs. The mesh leaves all autoscalers to these. Only one whose
// account has an autoscaler's role in the whole cluster counts, or the owner of any namespace could
// switch autoscaling off for all. The bindings are walked once at most.
func FindInstallation(deployments iter.Seq[*appsv1.Deployment], bindings iter.Seq[*rbacv1.ClusterRoleBinding]) *appsv1.Deployment {
	var accounts map[rbacv1.Subject]bool
	for d := range deployments {
		pod := &d.Spec.Template.Spec
		if d.Spec.Replicas != nil && *d.Spec.Replicas == 0 || !slices.ContainsFunc(pod.Containers, isUpstreamProgram) {
			continue
		}
		if accounts == nil {
			accounts = collectAutoscalerAccounts(bindings)
		}
		if accounts[rbacv1.Subject{Kind: rbacv1.ServiceAccountKind, Namespace: d.Namespace, Name: pod.ServiceAccountName}] {
			return d
		}
	}
	return nil
}

// collectAutoscalerAccounts returns who has a role that is named as upstream's manifests and the
// charts name theirs, or cluster-admin.
func collectAutoscalerAccounts(bindings iter.Seq[*rbacv1.ClusterRoleBinding]) map[rbacv1.Subject]bool {
	accounts := map[rbacv1.Subject]bool{}
	for b := range bindings {
		if role := b.RoleRef.Name; role == "cluster-admin" || strings.Contains(role, "vpa") || strings.Contains(role, "vertical-pod-autoscaler") {
			for _, s := range b.Subjects {
				accounts[s] = true
			}
		}
	}
	return accounts
}

func isUpstreamProgram(c corev1.Container) bool {
	if strings.Contains(c.Image, "vpa-updater") {
		return true
	}
	if !strings.Contains(c.Image, "vpa-recommender") {
		return false
	}
	_, name, named := strings.Cut(strings.Join(slices.Concat(c.Command, c.Args), " ")+" ", "-recommender-name")
	return !named || strings.HasPrefix(name[1:], "default ")
}
