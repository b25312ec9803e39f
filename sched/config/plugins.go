package config

import (
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation/field"
	configv1 "k8s.io/kube-scheduler/config/v1"
	"k8s.io/utils/ptr"

	"skein.dev/skein/sched/decide"
)

// plugin is one of upstream's, all of which are on by default.
type plugin struct {
	name   string
	points string // the extension points that it has, separated by spaces
	// essential plugins keep a promise of the API: only their score may be turned off.
	essential bool
}

func listPlugins() []plugin {
	const filters, scores = "preFilter filter ", "preScore score "
	return []plugin{
		{"SchedulingGates", "preEnqueue", true},
		{"PrioritySort", "queueSort", true},
		{decide.RuleName, filters, false},
		{decide.RuleUnschedulable, filters, false},
		{decide.RuleTaints, filters + scores, false},
		{decide.RuleAffinity, filters + scores, false},
		{decide.RulePorts, filters, false},
		{decide.RuleResources, filters + scores, false},
		{decide.RuleExclusiveClaims, filters, false},
		{decide.RuleVolumeLimits, filters, false},
		{decide.RuleVolumes, filters + scores + "reserve preBind", true},
		{decide.RuleVolumeZone, filters, false},
		{decide.RuleSpread, filters + scores, false},
		{decide.RuleInterPod, filters + scores, false},
		{decide.RuleFeatures, filters, false},
		{decide.RuleDevices, filters + scores + "preEnqueue postFilter podGroupPostFilter reserve preBind", true},
		{"DefaultPreemption", "postFilter podGroupPostFilter", false},
		{decide.ScorerBalance, scores, false},
		{decide.ScorerImages, "score", false},
		{"DefaultBinder", "bind", true},
		{decide.RuleGang, "preEnqueue permit", true},
		{decide.RuleGangDomain, "placementGenerate", true},
		{"PodGroupPodsCount", "placementScore", true},
	}
}

const multiPoint = "multiPoint"

// pluginSets are the lists of a profile by the names of their extension points.
type pluginSets map[string]configv1.PluginSet

func newPluginSets(in *configv1.Plugins) pluginSets {
	return pluginSets{
		multiPoint: in.MultiPoint, "preEnqueue": in.PreEnqueue, "queueSort": in.QueueSort, "preFilter": in.PreFilter, "filter": in.Filter,
		"postFilter": in.PostFilter, "preScore": in.PreScore, "score": in.Score, "reserve": in.Reserve, "permit": in.Permit,
		"preBind": in.PreBind, "bind": in.Bind, "postBind": in.PostBind, "placementGenerate": in.PlacementGenerate,
		"placementScore": in.PlacementScore, "podGroupPostFilter": in.PodGroupPostFilter,
	}
}

// resolvePlugin reports whether a plugin runs at an extension point, and returns the entry that
// says so, nil if it runs by default. The point's own lists outrank multiPoint, and within each
// enabled outranks disabled.
func (sets pluginSets) resolvePlugin(name, point string) (entry *configv1.Plugin, runs bool) {
	for _, set := range []configv1.PluginSet{sets[point], sets[multiPoint]} {
		if i := slices.IndexFunc(set.Enabled, func(e configv1.Plugin) bool { return e.Name == name }); i >= 0 {
			return &set.Enabled[i], true
		}
		if slices.ContainsFunc(set.Disabled, func(e configv1.Plugin) bool { return e.Name == name || e.Name == "*" }) {
			return nil, false
		}
	}
	return nil, true
}

func (sets pluginSets) runsPlugin(name, point string) bool {
	_, runs := sets.resolvePlugin(name, point)
	return runs
}

// readPlugins notes in a profile which plugins are off, and the weights of those that score.
func (p *parser) readPlugins(path *field.Path, in *configv1.Plugins, out *decide.Profile) {
	if in == nil {
		return
	}
	sets := newPluginSets(in)
	for _, point := range slices.Sorted(maps.Keys(sets)) {
		p.checkPluginNames(path.Child(point), point, sets[point])
	}
	out.DisabledRules, out.Weights = map[string]bool{}, map[string]int64{}
	for _, known := range listPlugins() {
		for point := range strings.FieldsSeq(known.points) {
			entry, runs := sets.resolvePlugin(known.name, point)
			switch {
			case runs && point == "score" && entry != nil:
				out.Weights[known.name] = max(1, int64(ptr.Deref(entry.Weight, 0))) // as upstream: not the default weight
			case runs:
			case point == "score":
				out.Weights[known.name] = 0
			case point == "preScore":
				p.forbidIf(sets.runsPlugin(known.name, "score"), path.Child(point), known.name+" cannot be disabled here while it is enabled for score")
			case known.essential:
				p.addErrors(field.Forbidden(path.Child(point), known.name+" cannot be disabled"))
			case point == "preFilter":
				p.forbidIf(sets.runsPlugin(known.name, "filter"), path.Child(point), known.name+" cannot be disabled here while it is enabled for filter")
			case point == "filter":
				out.DisabledRules[known.name] = true
			case point == "postFilter":
				out.NoPreemption = true
			case point == "podGroupPostFilter":
				out.NoGangPreemption = true
			}
		}
	}
}

// checkPluginNames refuses plugins that do not exist, or are enabled where they have nothing to do.
func (p *parser) checkPluginNames(path *field.Path, point string, set configv1.PluginSet) {
	var all, here []string
	for _, known := range listPlugins() {
		all = append(all, known.name)
		if point == multiPoint || slices.Contains(strings.Fields(known.points), point) {
			here = append(here, known.name)
		}
	}
	const maxWeight = 1 << 20
	for i, e := range set.Enabled {
		at := path.Child("enabled").Index(i)
		if !slices.Contains(here, e.Name) {
			p.addErrors(field.NotSupported(at.Child("name"), e.Name, here))
		}
		p.readNumber(at.Child("weight"), int64(ptr.Deref(e.Weight, 0)), 0, maxWeight)
	}
	for i, e := range set.Disabled {
		if e.Name != "*" && !slices.Contains(all, e.Name) {
			p.addErrors(field.NotSupported(path.Child("disabled").Index(i).Child("name"), e.Name, all))
		}
	}
}
