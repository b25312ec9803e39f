package config

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	configv1 "k8s.io/kube-scheduler/config/v1"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/sched/decide"
)

// argsReader notes the arguments of one plugin in a profile.
type argsReader func(path *field.Path, raw []byte, out *decide.Profile)

// decodeArgs adapts a function that takes the plugin's own type.
func decodeArgs[T any](p *parser, read func(*field.Path, *T, *decide.Profile)) argsReader {
	return func(path *field.Path, raw []byte, out *decide.Profile) {
		var args T
		if err := yaml.UnmarshalStrict(raw, &args); err != nil {
			p.addErrors(field.Invalid(path, field.OmitValueType{}, err.Error()))
			return
		}
		read(path, &args, out)
	}
}

func (p *parser) readPluginArgs(path *field.Path, all []configv1.PluginConfig, out *decide.Profile) {
	readers := map[string]argsReader{
		"DefaultPreemption":  decodeArgs(p, p.readPreemptionArgs),
		decide.RuleInterPod:  decodeArgs(p, p.readInterPodArgs),
		decide.RuleAffinity:  decodeArgs(p, p.readNodeAffinityArgs),
		decide.ScorerBalance: decodeArgs(p, p.readBalanceArgs),
		decide.RuleResources: decodeArgs(p, p.readFitArgs),
		decide.RuleSpread:    decodeArgs(p, p.readSpreadArgs),
		decide.RuleVolumes:   decodeArgs(p, p.readVolumeArgs),
	}
	for i, c := range all {
		switch at := path.Index(i); {
		case readers[c.Name] == nil:
			p.addErrors(field.NotSupported(at.Child("name"), c.Name, slices.Sorted(maps.Keys(readers))))
		case slices.ContainsFunc(all[:i], func(earlier configv1.PluginConfig) bool { return earlier.Name == c.Name }):
			p.addErrors(field.Duplicate(at.Child("name"), c.Name))
		default:
			readers[c.Name](at.Child("args"), c.Args.Raw, out)
		}
	}
}

func (p *parser) readPreemptionArgs(path *field.Path, in *configv1.DefaultPreemptionArgs, out *decide.Profile) {
	out.Candidates = &decide.CandidateLimit{
		Percentage: p.readPercentage(path.Child("minCandidateNodesPercentage"), in.MinCandidateNodesPercentage, 10),
		Nodes:      int(ptr.Deref(in.MinCandidateNodesAbsolute, 100)),
	}
	if c := out.Candidates; c.Nodes < 0 || c.Nodes == 0 && c.Percentage == 0 {
		p.addErrors(field.Invalid(path.Child("minCandidateNodesAbsolute"), c.Nodes, "must not be negative, and cannot be 0 if the percentage is 0"))
	}
}

func (p *parser) readInterPodArgs(path *field.Path, in *configv1.InterPodAffinityArgs, out *decide.Profile) {
	out.HardAffinityWeight = new(int64(p.readPercentage(path.Child("hardPodAffinityWeight"), in.HardPodAffinityWeight, 1)))
	out.IgnoreTermsOfBoundPods = in.IgnorePreferredTermsOfExistingPods
}

func (p *parser) readNodeAffinityArgs(path *field.Path, in *configv1.NodeAffinityArgs, out *decide.Profile) {
	added, at := ptr.Deref(in.AddedAffinity, corev1.NodeAffinity{}), path.Child("addedAffinity")
	var err error
	if required := added.RequiredDuringSchedulingIgnoredDuringExecution; required != nil {
		if out.RequiredNodes, err = nodeaffinity.NewNodeSelector(required); err != nil {
			p.addErrors(field.Invalid(at.Child("requiredDuringSchedulingIgnoredDuringExecution"), field.OmitValueType{}, err.Error()))
		}
	}
	if preferred := added.PreferredDuringSchedulingIgnoredDuringExecution; len(preferred) > 0 {
		at := at.Child("preferredDuringSchedulingIgnoredDuringExecution")
		for i := range preferred {
			p.readNumber(at.Index(i).Child("weight"), int64(preferred[i].Weight), 1, 100)
		}
		if out.PreferredNodes, err = nodeaffinity.NewPreferredSchedulingTerms(preferred); err != nil {
			p.addErrors(field.Invalid(at, field.OmitValueType{}, err.Error()))
		}
	}
}

func (p *parser) readBalanceArgs(path *field.Path, in *configv1.NodeResourcesBalancedAllocationArgs, out *decide.Profile) {
	out.BalancedResources = slices.Sorted(maps.Keys(p.readResourceWeights(path.Child("resources"), in.Resources, 1)))
}

// readResourceWeights returns the weights of resources, of CPU and memory if none is named.
func (p *parser) readResourceWeights(path *field.Path, in []configv1.ResourceSpec, most int64) map[corev1.ResourceName]int64 {
	if len(in) == 0 {
		return map[corev1.ResourceName]int64{corev1.ResourceCPU: 1, corev1.ResourceMemory: 1}
	}
	weights := map[corev1.ResourceName]int64{}
	for i, r := range in {
		name := corev1.ResourceName(r.Name)
		if _, twice := weights[name]; twice {
			p.addErrors(field.Duplicate(path.Index(i).Child("name"), r.Name))
		}
		weights[name] = p.readNumber(path.Index(i).Child("weight"), cmp.Or(r.Weight, 1), 1, most)
	}
	return weights
}

func (p *parser) readFitArgs(path *field.Path, in *configv1.NodeResourcesFitArgs, out *decide.Profile) {
	out.IgnoredResources, out.IgnoredResourceGroups = in.IgnoredResources, in.IgnoredResourceGroups
	for i, name := range in.IgnoredResources {
		p.checkExtendedResource(path.Child("ignoredResources").Index(i), name)
	}
	for i, group := range in.IgnoredResourceGroups {
		p.forbidIf(strings.Contains(group, "/"), path.Child("ignoredResourceGroups").Index(i), "a group name must not contain a slash")
	}
	given, at := in.ScoringStrategy, path.Child("scoringStrategy")
	if given == nil {
		return
	}
	out.Strategy = &decide.Strategy{Weights: p.readResourceWeights(at.Child("resources"), given.Resources, 100)}
	ratio := at.Child("requestedToCapacityRatio")
	p.forbidIf(given.RequestedToCapacityRatio != nil && given.Type != configv1.RequestedToCapacityRatio, ratio, "requires type RequestedToCapacityRatio")
	switch given.Type {
	case configv1.LeastAllocated:
		out.Strategy.Shape = decide.Shape{{Utilization: 0, Score: 100}, {Utilization: 100, Score: 0}}
	case configv1.MostAllocated:
		out.Strategy.Shape = decide.Shape{{Utilization: 0, Score: 0}, {Utilization: 100, Score: 100}}
	case configv1.RequestedToCapacityRatio:
		points := ptr.Deref(given.RequestedToCapacityRatio, configv1.RequestedToCapacityRatioParam{}).Shape
		if out.Strategy.Shape = p.readShape(ratio.Child("shape"), points); len(points) == 0 {
			p.addErrors(field.Required(ratio.Child("shape"), ""))
		}
	default:
		p.addErrors(field.NotSupported(at.Child("type"), given.Type,
			[]configv1.ScoringStrategyType{configv1.LeastAllocated, configv1.MostAllocated, configv1.RequestedToCapacityRatio}))
	}
}

func (p *parser) checkExtendedResource(path *field.Path, name string) {
	if !strings.Contains(name, "/") {
		p.addErrors(field.Invalid(path, name, "must be an extended resource, such as example.com/device"))
	}
}

// readShape returns a shape whose scores, which are written from 0 to 10, go to 100.
func (p *parser) readShape(path *field.Path, in []configv1.UtilizationShapePoint) (shape decide.Shape) {
	least := int64(0)
	for i, point := range in {
		utilization := p.readNumber(path.Index(i).Child("utilization"), int64(point.Utilization), least, 100)
		shape = append(shape, decide.ShapePoint{Utilization: utilization, Score: 10 * p.readNumber(path.Index(i).Child("score"), int64(point.Score), 0, 10)})
		least = utilization + 1
	}
	return shape
}

func (p *parser) readSpreadArgs(path *field.Path, in *configv1.PodTopologySpreadArgs, out *decide.Profile) {
	switch in.DefaultingType {
	case "", configv1.SystemDefaulting:
		p.forbidIf(len(in.DefaultConstraints) > 0, path.Child("defaultConstraints"), "requires defaultingType List")
	case configv1.ListDefaulting:
		out.DefaultConstraints = append([]corev1.TopologySpreadConstraint{}, in.DefaultConstraints...)
	default:
		p.addErrors(field.NotSupported(path.Child("defaultingType"), in.DefaultingType,
			[]configv1.PodTopologySpreadConstraintsDefaulting{configv1.SystemDefaulting, configv1.ListDefaulting}))
	}
	actions := []corev1.UnsatisfiableConstraintAction{corev1.DoNotSchedule, corev1.ScheduleAnyway}
	for i, c := range in.DefaultConstraints {
		at := path.Child("defaultConstraints").Index(i)
		if c.MaxSkew < 1 {
			p.addErrors(field.Invalid(at.Child("maxSkew"), c.MaxSkew, "must be greater than 0"))
		}
		p.addErrors(metavalidation.ValidateLabelName(c.TopologyKey, at.Child("topologyKey"))...)
		if !slices.Contains(actions, c.WhenUnsatisfiable) {
			p.addErrors(field.NotSupported(at.Child("whenUnsatisfiable"), c.WhenUnsatisfiable, actions))
		}
		p.forbidIf(c.LabelSelector != nil, at.Child("labelSelector"), "a default constraint always selects the replicas of each pod")
	}
}

func (p *parser) readVolumeArgs(path *field.Path, in *configv1.VolumeBindingArgs, out *decide.Profile) {
	p.forbidIf(in.BindTimeoutSeconds != nil, path.Child("bindTimeoutSeconds"), "the scheduler does not wait for volumes: it retries when they change")
	out.StorageShape = p.readShape(path.Child("shape"), in.Shape)
}
