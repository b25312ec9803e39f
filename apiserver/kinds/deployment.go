package kinds

import (
	"cmp"
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"k8s.io/apimachinery/pkg/util/validation/field"
	"skein.dev/skein/api/clusterset"
	"skein.dev/skein/apiserver/defaulting"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/validation"
)

// Deployment declares deployments.
func Deployment() registry.Kind {
	status := appsv1.DeploymentStatus{}
	k := declareNamespaced[appsv1.Deployment, appsv1.DeploymentList](appsv1.SchemeGroupVersion, "deployments", "deploy")
	k.Categories = []string{"all"}
	k.Columns = appendColumns([]metav1.TableColumnDefinition{
		stringColumn("Ready", "Number of the pod with ready state"),
		stringColumn("Up-to-date", fieldDoc(status, "updatedReplicas")),
		stringColumn("Available", fieldDoc(status, "availableReplicas")),
		ageColumn(),
	}, templateColumns(fieldDoc(appsv1.DeploymentSpec{}, "selector"))...)
	k.Row = typedRow(deploymentRow)
	k.Default = typedDefault(defaulting.Deployment)
	setStatusStrategies(&k, false, rules[*appsv1.Deployment]{
		create: func(d *appsv1.Deployment) {
			d.Generation = 1
			dropAlphaFields(&d.Spec.Template.Spec, nil)
		},
		update: func(d, old *appsv1.Deployment) {
			dropAlphaFields(&d.Spec.Template.Spec, &old.Spec.Template.Spec)
			// Annotations count because replica sets copy them.
			bumpGeneration(&d.ObjectMeta, &old.ObjectMeta, []any{d.Spec, d.Annotations}, []any{old.Spec, old.Annotations})
		},
		validate: func(d *appsv1.Deployment) field.ErrorList {
			return append(validation.Deployment(d), validateClusters(d, nil)...)
		},
		validateUpdate: func(d, old *appsv1.Deployment) field.ErrorList {
			return append(validation.DeploymentUpdate(d, old), validateClusters(d, old)...)
		},
		warn: func(d, old *appsv1.Deployment) []string {
			if old == nil {
				return warnTemplateOwner(d.Name, &d.Spec.Template)
			}
			return warnTemplateChange(d.Generation != old.Generation, &d.Spec.Template)
		},
	}, rules[*appsv1.Deployment]{
		update:         func(d, old *appsv1.Deployment) { d.Labels = old.Labels },
		validateUpdate: validation.DeploymentStatusUpdate, reset: []string{"metadata.labels"},
	})
	k.Scale = &registry.Scale{
		Replicas: func(o runtime.Object) (spec, status int32, selector string) {
			d := o.(*appsv1.Deployment)
			return ptr.Deref(d.Spec.Replicas, 0), d.Status.Replicas, selectorString(d.Spec.Selector)
		},
		Set: func(o runtime.Object, replicas int32) { o.(*appsv1.Deployment).Spec.Replicas = &replicas },
	}
	return k
}

// validateClusters checks the annotation that spreads a Deployment over linked meshes, unless old has it so.
func validateClusters(d, old *appsv1.Deployment) field.ErrorList {
	text := d.Annotations[clusterset.ClustersAnnotation]
	if !clusterset.IsSpread(d) || old != nil && clusterset.IsSpread(old) && old.Annotations[clusterset.ClustersAnnotation] == text {
		return nil
	}
	if _, err := clusterset.ParseWeights(text); err != nil {
		return field.ErrorList{field.Invalid(field.NewPath("metadata", "annotations").Key(clusterset.ClustersAnnotation), text, err.Error())}
	}
	return nil
}

func deploymentRow(d *appsv1.Deployment) []any {
	names, images := containerCells(d.Spec.Template.Spec.Containers)
	return []any{
		fmt.Sprintf("%d/%d", d.Status.ReadyReplicas, ptr.Deref(d.Spec.Replicas, 0)),
		int64(d.Status.UpdatedReplicas), int64(d.Status.AvailableReplicas), formatAge(d.CreationTimestamp),
		names, images, cmp.Or(selectorString(d.Spec.Selector), ""),
	}
}

// selectorString formats a selector for the scale subresource and for columns.
func selectorString(s *metav1.LabelSelector) string {
	selector, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return "<invalid>"
	}
	return selector.String()
}
