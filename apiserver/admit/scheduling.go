package admit

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"skein.dev/skein/api/setting"
)

const podGroupInUse = schedulingv1beta1.GroupName + "/podgroup-protection"

// podGroupProtection adds the protection finalizer to new pod groups.
func podGroupProtection(_ context.Context, a admission.Attributes) error {
	if g, ok := a.GetObject().(*schedulingv1beta1.PodGroup); ok && !slices.Contains(g.Finalizers, podGroupInUse) {
		g.Finalizers = append(g.Finalizers, podGroupInUse)
	}
	return nil
}

// resolveGroupPriority sets the priority of a new pod group from its class.
func (c Config) resolveGroupPriority(_ context.Context, a admission.Attributes) error {
	g, ok := a.GetObject().(*schedulingv1beta1.PodGroup)
	if !ok {
		return nil
	}
	if old, ok := a.GetOldObject().(*schedulingv1beta1.PodGroup); ok && a.GetOperation() == admission.Update {
		if g.Spec.Priority == nil { // as in the manifest that made it
			g.Spec.Priority = old.Spec.Priority
		}
		return nil
	}
	class := c.priorityClass(g.Spec.PriorityClassName)
	if class == nil {
		return newForbidden(a, "no PriorityClass with name %v was found", g.Spec.PriorityClassName)
	}
	if g.Spec.Priority != nil && *g.Spec.Priority != class.Value {
		return newForbidden(a, "priority set in the pod group (%d) must match the priority computed (%d) based on the priority class set in the spec", *g.Spec.Priority, class.Value)
	}
	g.Spec.PriorityClassName, g.Spec.Priority = class.Name, new(class.Value)
	return nil
}

// checkSchedulerConfig refuses a configuration that the scheduler would not follow. Its extenders
// are called by the daemon with keys from the machine's disk, so it takes the right to change
// the mesh's settings, not only that to write ConfigMaps. So does its deletion, which ends them.
func (c Config) checkSchedulerConfig(ctx context.Context, a admission.Attributes) error {
	m, ok := a.GetObject().(*corev1.ConfigMap)
	deletes := a.GetOperation() == admission.Delete
	if deletes {
		m, ok = a.GetOldObject().(*corev1.ConfigMap)
	}
	if !ok || m.Namespace != metav1.NamespaceSystem || m.Name != setting.SchedulerConfigMap || c.CheckSchedulerConfig == nil {
		return nil
	}
	text := m.Data[setting.SchedulerConfigKey]
	if old, ok := a.GetOldObject().(*corev1.ConfigMap); ok && !deletes && text != "" && old.Data[setting.SchedulerConfigKey] == text {
		return nil
	}
	may, _, _ := c.Authorizer.Authorize(ctx, authorizer.AttributesRecord{User: a.GetUserInfo(), Verb: "put", Path: setting.Path}) // no answer is no right
	if may != authorizer.DecisionAllow {
		return newForbidden(a, "it configures the scheduler, which requires permission to put %s", setting.Path)
	}
	if deletes {
		return nil
	}
	if err := c.CheckSchedulerConfig(text); err != nil {
		return newForbidden(a, "data[%s]: %v", setting.SchedulerConfigKey, err)
	}
	return nil
}
