package fairness

import (
	"context"
	"fmt"
	"strconv"

	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	flowbootstrap "k8s.io/apiserver/pkg/apis/flowcontrol/bootstrap"
	"k8s.io/client-go/kubernetes"
	flowcontrolclient "k8s.io/client-go/kubernetes/typed/flowcontrol/v1"

	"skein.dev/skein/apiserver/objects"
	"skein.dev/skein/apiserver/retry"
)

const (
	schemasResource = flowcontrolv1.GroupName + "/flowschemas"
	levelsResource  = flowcontrolv1.GroupName + "/prioritylevelconfigurations"
)

// MaintainFlows keeps the flow schemas and priority levels that every cluster
// has, and follows those that users declare, until ctx ends. Upstream looks once
// a minute; here it is done when one of them changes.
func (f *Filter) MaintainFlows(ctx context.Context) error {
	if f.cfg.Objects.Resource(schemasResource) == nil || f.cfg.Objects.Resource(levelsResource) == nil {
		return nil
	}
	client, err := kubernetes.NewForConfig(f.cfg.Client)
	if err != nil {
		return err
	}
	return f.cfg.Objects.Follow(ctx, flowcontrolv1.GroupName, func(ctx context.Context) error {
		err := retry.UntilDone(ctx, f.cfg.Log, "maintain default flow schemas and priority levels", func(ctx context.Context) error { return f.ensureFlows(ctx, client.FlowcontrolV1()) })
		if err != nil {
			return err
		}
		declared := f.hasUserFlows()
		f.userFlows.Store(declared)
		if declared {
			f.requestQueuing()
		}
		return nil
	})
}

// defaultPriorityLevels and defaultFlowSchemas are the objects of every cluster,
// by name.
func defaultPriorityLevels() map[string]*flowcontrolv1.PriorityLevelConfiguration {
	all := map[string]*flowcontrolv1.PriorityLevelConfiguration{}
	for _, list := range [][]*flowcontrolv1.PriorityLevelConfiguration{
		flowbootstrap.SuggestedPriorityLevelConfigurations, flowbootstrap.MandatoryPriorityLevelConfigurations,
	} {
		for _, l := range list {
			all[l.Name] = l
		}
	}
	return all
}

func defaultFlowSchemas() map[string]*flowcontrolv1.FlowSchema {
	all := map[string]*flowcontrolv1.FlowSchema{}
	for _, list := range [][]*flowcontrolv1.FlowSchema{flowbootstrap.SuggestedFlowSchemas, flowbootstrap.MandatoryFlowSchemas} {
		for _, f := range list {
			all[f.Name] = f
		}
	}
	return all
}

// isAutoUpdateEnabled reports whether an object follows the version of the server: users
// take one over by setting the annotation to false.
func isAutoUpdateEnabled(m *metav1.ObjectMeta) bool {
	enabled, _ := strconv.ParseBool(m.Annotations[flowcontrolv1.AutoUpdateAnnotationKey]) // what cannot be read is the user's
	return enabled
}

// ensureFlows creates what is missing and restores what is not taken over.
// Another peer may be faster; then there is nothing to do.
func (f *Filter) ensureFlows(ctx context.Context, client flowcontrolclient.FlowcontrolV1Interface) error {
	for name, want := range defaultPriorityLevels() {
		have := objects.Find[*flowcontrolv1.PriorityLevelConfiguration](f.cfg.Objects, levelsResource, "", name)
		var err error
		switch {
		case have == nil:
			_, err = client.PriorityLevelConfigurations().Create(ctx, want.DeepCopy(), metav1.CreateOptions{})
		case isAutoUpdateEnabled(&have.ObjectMeta) && !equality.Semantic.DeepEqual(have.Spec, want.Spec):
			have = have.DeepCopy()
			have.Spec = *want.Spec.DeepCopy()
			_, err = client.PriorityLevelConfigurations().Update(ctx, have, metav1.UpdateOptions{})
		}
		if err = ignoreWriteRace(err); err != nil {
			return fmt.Errorf("ensure priority level %s: %w", name, err)
		}
	}
	for name, want := range defaultFlowSchemas() {
		if err := f.ensureSchema(ctx, client.FlowSchemas(), want); err != nil {
			return fmt.Errorf("ensure flow schema %s: %w", name, err)
		}
	}
	return nil
}

// ensureSchema also says that the flow's level exists, which otherwise is said
// when priority and fairness first has something to do.
func (f *Filter) ensureSchema(ctx context.Context, client flowcontrolclient.FlowSchemaInterface, want *flowcontrolv1.FlowSchema) error {
	have := objects.Find[*flowcontrolv1.FlowSchema](f.cfg.Objects, schemasResource, "", want.Name)
	var err error
	switch {
	case have == nil:
		if have, err = client.Create(ctx, want.DeepCopy(), metav1.CreateOptions{}); err != nil {
			return ignoreWriteRace(err)
		}
	case isAutoUpdateEnabled(&have.ObjectMeta) && !equality.Semantic.DeepEqual(have.Spec, want.Spec):
		have = have.DeepCopy()
		have.Spec = *want.Spec.DeepCopy()
		if have, err = client.Update(ctx, have, metav1.UpdateOptions{}); err != nil {
			return ignoreWriteRace(err)
		}
	}
	if len(have.Status.Conditions) > 0 {
		return nil
	}
	have = have.DeepCopy()
	have.Status.Conditions = []flowcontrolv1.FlowSchemaCondition{{
		Type: flowcontrolv1.FlowSchemaConditionDangling, Status: flowcontrolv1.ConditionFalse, Reason: "Found",
		LastTransitionTime: metav1.Now(),
		Message: fmt.Sprintf("This FlowSchema references the PriorityLevelConfiguration object named %q and it exists",
			have.Spec.PriorityLevelConfiguration.Name),
	}}
	_, err = client.UpdateStatus(ctx, have, metav1.UpdateOptions{})
	return ignoreWriteRace(err)
}

// ignoreWriteRace forgives that another peer was faster.
func ignoreWriteRace(err error) error {
	if apierrors.IsAlreadyExists(err) || apierrors.IsConflict(err) || apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// hasUserFlows reports whether users have flows or levels of their own, or
// have taken one of every cluster's over.
func (f *Filter) hasUserFlows() bool {
	schemas, levels := defaultFlowSchemas(), defaultPriorityLevels()
	for s := range objects.All[*flowcontrolv1.FlowSchema](f.cfg.Objects, schemasResource, "") {
		if schemas[s.Name] == nil || !isAutoUpdateEnabled(&s.ObjectMeta) {
			return true
		}
	}
	for l := range objects.All[*flowcontrolv1.PriorityLevelConfiguration](f.cfg.Objects, levelsResource, "") {
		if levels[l.Name] == nil || !isAutoUpdateEnabled(&l.ObjectMeta) {
			return true
		}
	}
	return false
}
