package admit

import (
	"context"
	"iter"
	"reflect"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission"
	vpav1 "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/apis/autoscaling.k8s.io/v1"

	"skein.dev/skein/api/quantity"
	"skein.dev/skein/api/vertical"
)

// resizedAnnotation says who has changed a new pod's resources; it is upstream's.
const resizedAnnotation = "vpaUpdates"

// applyRecommendation gives a new pod the resources that its vertical autoscaler
// recommends, as upstream's webhook does. It never keeps a pod from being made.
func (c Config) applyRecommendation(_ context.Context, a admission.Attributes) error {
	pod := newPod(a)
	if pod == nil || a.GetOperation() != admission.Create || c.VerticalAutoscalers == nil {
		return nil
	}
	all := slices.Collect(eachOf[*vertical.Autoscaler](c.VerticalAutoscalers(a.GetNamespace())))
	if len(all) == 0 {
		return nil
	}
	v := vertical.Choose(all, pod, func(kind schema.GroupKind, name string) metav1.Object {
		owner, _ := c.Reader.Get(kind.Group+"/"+strings.ToLower(kind.Kind)+"s", a.GetNamespace(), name).(metav1.Object)
		return owner
	})
	if v == nil || vertical.ModeOf(v) == vpav1.UpdateModeOff || vertical.Check(v) != nil || c.hasOwnVerticalAutoscaler() {
		return nil //nolint:nilerr // the autoscaler's status says what is wrong with it
	}
	ranges, resized := c.limitRanges(a), *pod
	resized.Spec.Containers = vertical.Apply(v, pod, ranges)
	for _, l := range ranges {
		if slices.ContainsFunc(l.Spec.Limits, func(item corev1.LimitRangeItem) bool { return len(violatedBounds(item, &resized)) > 0 }) {
			return nil
		}
	}
	if !equality.Semantic.DeepEqual(resized.Spec.Containers, pod.Spec.Containers) {
		pod.Spec.Containers = resized.Spec.Containers
		metav1.SetMetaDataAnnotation(&pod.ObjectMeta, resizedAnnotation, "Pod resources updated by "+v.Name)
	}
	return nil
}

// checkVerticalAutoscaler refuses an autoscaler that could not be carried out.
func (c Config) checkVerticalAutoscaler(_ context.Context, a admission.Attributes) error {
	u, ok := a.GetObject().(*unstructured.Unstructured)
	if r := vertical.Resource(); !ok || !isResource(a, r.Group, r.Resource, a.GetSubresource()) {
		return nil
	}
	text, _ := u.MarshalJSON() // it was decoded from JSON
	if err := quantity.NewLayout(reflect.TypeFor[vertical.Autoscaler]()).CheckJSON(text); err != nil {
		return admission.NewForbidden(a, err)
	}
	if old, ok := a.GetOldObject().(*unstructured.Unstructured); a.GetSubresource() != "" || ok && old != nil && equality.Semantic.DeepEqual(old.Object["spec"], u.Object["spec"]) {
		return nil
	}
	v := &vertical.Autoscaler{}
	err := runtime.DefaultUnstructuredConverter.FromUnstructured(u.Object, v)
	if err == nil {
		err = vertical.Check(v)
	}
	if err != nil && !c.hasOwnVerticalAutoscaler() {
		return admission.NewForbidden(a, err)
	}
	return nil
}

// hasOwnVerticalAutoscaler reports whether upstream's programs are installed.
func (c Config) hasOwnVerticalAutoscaler() bool {
	return vertical.FindInstallation(eachOf[*appsv1.Deployment](c.Reader.Each("apps/deployments", "")),
		eachOf[*rbacv1.ClusterRoleBinding](c.Reader.Each(rbacv1.GroupName+"/clusterrolebindings", ""))) != nil
}

func eachOf[T runtime.Object](all iter.Seq[runtime.Object]) iter.Seq[T] {
	return func(yield func(T) bool) {
		for obj := range all {
			if t, ok := obj.(T); ok && !yield(t) {
				return
			}
		}
	}
}
