package kinds

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/apiserver/registry"
)

const (
	// maxGroupName leaves room in a host name for what tells a group's machines apart.
	maxGroupName = 57
	// maxGroupSize keeps the status, which lists all machines, within the size of an object.
	maxGroupSize = 1000
)

// NodeGroup declares the groups of machines that the cluster autoscaler adds to and takes from.
func NodeGroup() registry.Kind {
	k := declareClusterScoped[meshv1.NodeGroup, meshv1.NodeGroupList](meshv1.SchemeGroupVersion, "nodegroups")
	k.Categories = []string{"mesh"}
	k.Columns = []metav1.TableColumnDefinition{
		stringColumn("Provider", "The provider that creates the machines."),
		{Name: "Min", Type: "integer", Description: "The minimum number of machines."},
		{Name: "Max", Type: "integer", Description: "The maximum number of machines."},
		{Name: "Size", Type: "integer", Description: "The number of machines that exist or are being created."},
		{Name: "Ready", Type: "integer", Description: "The number of machines that are ready for pods."},
		stringColumn("Scale-Up", "Whether the group can grow, or why not."), ageColumn(),
	}
	k.Row = typedRow(func(g *meshv1.NodeGroup) []any {
		state := unknown
		if c := meta.FindStatusCondition(g.Status.Conditions, "AbleToScaleUp"); c != nil {
			state = c.Reason
		}
		return []any{g.Spec.Provider, int64(g.Spec.MinSize), int64(g.Spec.MaxSize), int64(g.Status.Size), int64(g.Status.Ready), state, formatAge(g.CreationTimestamp)}
	})
	k.Default = typedDefault(func(g *meshv1.NodeGroup) {
		s := &g.Spec
		s.ProvisionTimeout = cmp.Or(s.ProvisionTimeout, &metav1.Duration{Duration: 15 * time.Minute})
		s.ScaleDown.UtilizationPercent = cmp.Or(s.ScaleDown.UtilizationPercent, new(int32(50)))
		s.ScaleDown.UnneededTime = cmp.Or(s.ScaleDown.UnneededTime, &metav1.Duration{Duration: 10 * time.Minute})
		s.ScaleDown.UnreadyTime = cmp.Or(s.ScaleDown.UnreadyTime, &metav1.Duration{Duration: 20 * time.Minute})
	})
	setStatusStrategies(&k, true, rules[*meshv1.NodeGroup]{
		validate: func(g *meshv1.NodeGroup) field.ErrorList {
			errs := apivalidation.ValidateObjectMeta(&g.ObjectMeta, false, apivalidation.NameIsDNSLabel, field.NewPath("metadata"))
			if len(g.Name) > maxGroupName {
				errs = append(errs, field.TooLong(field.NewPath("metadata", "name"), g.Name, maxGroupName))
			}
			return append(errs, validateNodeGroup(&g.Spec, field.NewPath("spec"))...)
		},
		validateUpdate: func(g, old *meshv1.NodeGroup) field.ErrorList {
			path := field.NewPath("spec")
			return slices.Concat(apivalidation.ValidateObjectMetaUpdate(&g.ObjectMeta, &old.ObjectMeta, field.NewPath("metadata")), validateNodeGroup(&g.Spec, path),
				apivalidation.ValidateImmutableField(g.Spec.Provider, old.Spec.Provider, path.Child("provider")),
				apivalidation.ValidateImmutableField(g.Spec.ID, old.Spec.ID, path.Child("id")))
		},
	}, rules[*meshv1.NodeGroup]{validateUpdate: func(g, old *meshv1.NodeGroup) field.ErrorList {
		return append(apivalidation.ValidateObjectMetaUpdate(&g.ObjectMeta, &old.ObjectMeta, field.NewPath("metadata")),
			metav1validation.ValidateConditions(g.Status.Conditions, field.NewPath("status", "conditions"))...)
	}})
	return k
}

func validateNodeGroup(s *meshv1.NodeGroupSpec, path *field.Path) (errs field.ErrorList) {
	refuseIf := func(wrong bool, at *field.Path, value any, why string) {
		if wrong {
			errs = append(errs, field.Invalid(at, value, why))
		}
	}
	refuseIf(len(apivalidation.NameIsDNSLabel(s.Provider, false)) > 0, path.Child("provider"), s.Provider, "must consist of lower case letters, digits and '-'; paths are not allowed")
	// A program that runs as root gets it as an argument.
	plain, _ := regexp.MatchString(`^([A-Za-z0-9][-A-Za-z0-9_.:/]{0,252})?$`, s.ID) // the expression is valid
	refuseIf(!plain, path.Child("id"), s.ID, "must begin with a letter or digit, and contain only letters, digits and -_.:/")
	refuseIf(s.MinSize < 0, path.Child("minSize"), s.MinSize, "must not be negative")
	refuseIf(s.MaxSize < s.MinSize || s.MaxSize > maxGroupSize, path.Child("maxSize"), s.MaxSize, "must be between minSize and 1000")
	if d := s.ProvisionTimeout; d != nil { // a join token is good for so long
		refuseIf(d.Duration < 10*time.Second || d.Duration > 2*time.Hour, path.Child("provisionTimeout"), d.Duration.String(), "must be between 10s and 2h")
	}
	down := path.Child("scaleDown")
	if n := s.ScaleDown.UtilizationPercent; n != nil {
		refuseIf(*n < 1 || *n > 100, down.Child("utilizationPercent"), *n, "must be between 1 and 100")
	}
	if d := s.ScaleDown.UnneededTime; d != nil {
		refuseIf(d.Duration < time.Second, down.Child("unneededTime"), d.Duration.String(), "must be at least 1s")
	}
	if d := s.ScaleDown.UnreadyTime; d != nil {
		refuseIf(d.Duration < time.Minute, down.Child("unreadyTime"), d.Duration.String(), "must be at least 1m, so that a machine has time to reboot")
	}
	template := path.Child("template")
	for i, t := range s.Template.Taints {
		at := template.Child("taints").Index(i)
		errs = append(errs, metav1validation.ValidateLabels(map[string]string{t.Key: t.Value}, at)...)
		if effects := []corev1.TaintEffect{corev1.TaintEffectNoSchedule, corev1.TaintEffectPreferNoSchedule, corev1.TaintEffectNoExecute}; !slices.Contains(effects, t.Effect) {
			errs = append(errs, field.NotSupported(at.Child("effect"), t.Effect, effects))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.Template.Allocatable)) {
		q := s.Template.Allocatable[name]
		refuseIf(q.Sign() < 0, template.Child("allocatable").Key(string(name)), q.String(), "must not be negative")
	}
	return append(errs, metav1validation.ValidateLabels(s.Template.Labels, template.Child("labels"))...)
}
