package decide_test

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/sched/decide"
	"skein.dev/skein/tests/transcript"
)

// TestTranscripts replays each cluster in testdata: commands ("$ ") with what
// was decided after each. A command is a verb, names and a node or pod in YAML,
// with the fields of [nodeLine] and [podLine].
func TestTranscripts(t *testing.T) {
	transcript.Compare(t, "testdata/*.txt", replayScript)
}

func replayScript(t *testing.T, script []byte) []byte {
	t.Helper()
	w := &world{Cluster: decide.NewCluster(), pods: map[string]*decide.PodInfo{}}
	w.SetNamespace("default", labels.Set{"kubernetes.io/metadata.name": "default"})
	for line := range strings.Lines(string(script)) {
		line = strings.TrimSuffix(line, "\n")
		if line != "" && line[0] == ' ' {
			continue // an answer, which is written anew
		}
		fmt.Fprintln(&w.out, line)
		if command, ok := strings.CutPrefix(line, "$ "); ok {
			if err := w.runCommand(command); err != nil {
				t.Fatalf("%s: %v", line, err)
			}
		}
	}
	return w.out.Bytes()
}

// world is a cluster that follows the decisions made in it.
type world struct {
	*decide.Cluster
	out     bytes.Buffer
	pods    map[string]*decide.PodInfo
	budgets []decide.Budget
}

// nodeLine is a node as transcripts write it. What is left out is 4 CPUs, 8 GiB
// and 110 pods.
type nodeLine struct {
	CPU, Memory   resource.Quantity
	Pods          int64
	Zone          string
	Labels        map[string]string
	Extended      corev1.ResourceList
	Taints        []corev1.Taint
	Unschedulable bool
	Images        map[string]resource.Quantity
}

func (l nodeLine) object(name string) *corev1.Node {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name}}}
	if l.Zone != "" {
		n.Labels[corev1.LabelTopologyZone] = l.Zone
	}
	maps.Copy(n.Labels, l.Labels)
	n.Spec.Taints, n.Spec.Unschedulable = l.Taints, l.Unschedulable
	n.Status.Allocatable = corev1.ResourceList{
		corev1.ResourceCPU: resource.MustParse("4"), corev1.ResourceMemory: resource.MustParse("8Gi"),
		corev1.ResourcePods: *resource.NewQuantity(cmp.Or(l.Pods, 110), resource.DecimalSI),
	}
	if !l.CPU.IsZero() {
		n.Status.Allocatable[corev1.ResourceCPU] = l.CPU
	}
	if !l.Memory.IsZero() {
		n.Status.Allocatable[corev1.ResourceMemory] = l.Memory
	}
	maps.Copy(n.Status.Allocatable, l.Extended)
	for image, size := range l.Images {
		n.Status.Images = append(n.Status.Images, corev1.ContainerImage{Names: []string{image}, SizeBytes: size.Value()})
	}
	return n
}

// podLine is a pod as transcripts write it: the fields of its spec, and short
// forms of the longest ones. Terms and constraints are "label value/topology
// key", where "zone" and "host" stand for the well-known labels.
type podLine struct {
	corev1.PodSpec

	CPU, Memory resource.Quantity
	Extended    corev1.ResourceList
	App         string
	Labels      map[string]string
	Namespace   string
	Image       string
	HostPort    int32
	Started     int64 // minutes after the beginning
	Terminating bool

	Near, Away           []string // required affinity to apps, and anti-affinity
	LikesNear, LikesAway []string // preferred
	Spread, SoftSpread   []string // topology keys with a skew of one, over the app's pods
}

func topologyKey(short string) string {
	switch short {
	case "zone":
		return corev1.LabelTopologyZone
	case "host":
		return corev1.LabelHostname
	}
	return short
}

func affinityTerms(lines []string) (required []corev1.PodAffinityTerm, preferred []corev1.WeightedPodAffinityTerm) {
	for _, l := range lines {
		app, key, _ := strings.Cut(l, "/")
		term := corev1.PodAffinityTerm{
			TopologyKey: topologyKey(key), LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": app}},
		}
		required = append(required, term)
		preferred = append(preferred, corev1.WeightedPodAffinityTerm{Weight: 10, PodAffinityTerm: term})
	}
	return required, preferred
}

func (l podLine) object(name string) *corev1.Pod {
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: cmp.Or(l.Namespace, "default"), UID: types.UID(name), Labels: map[string]string{}},
		Spec:       l.PodSpec,
	}
	if l.App != "" {
		p.Labels["app"] = l.App
	}
	maps.Copy(p.Labels, l.Labels)
	requests := corev1.ResourceList{}
	maps.Copy(requests, l.Extended)
	if !l.CPU.IsZero() {
		requests[corev1.ResourceCPU] = l.CPU
	}
	if !l.Memory.IsZero() {
		requests[corev1.ResourceMemory] = l.Memory
	}
	c := corev1.Container{Name: "c", Image: l.Image, Resources: corev1.ResourceRequirements{Requests: requests}}
	if l.HostPort > 0 {
		c.Ports = []corev1.ContainerPort{{HostPort: l.HostPort, ContainerPort: l.HostPort}}
	}
	p.Spec.Containers = append(p.Spec.Containers, c)
	p.Status.StartTime = &metav1.Time{Time: time.Unix(60*l.Started, 0)}
	if l.Terminating {
		p.DeletionTimestamp = p.Status.StartTime
		p.Status.Conditions = []corev1.PodCondition{{
			Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: corev1.PodReasonPreemptionByScheduler,
		}}
	}
	l.addPlacement(p)
	return p
}

// addPlacement spells the short forms of affinity and spread out.
func (l podLine) addPlacement(p *corev1.Pod) {
	if len(l.Near)+len(l.Away)+len(l.LikesNear)+len(l.LikesAway) > 0 {
		if p.Spec.Affinity == nil {
			p.Spec.Affinity = &corev1.Affinity{}
		}
		near, away := &corev1.PodAffinity{}, &corev1.PodAntiAffinity{}
		near.RequiredDuringSchedulingIgnoredDuringExecution, _ = affinityTerms(l.Near)
		_, near.PreferredDuringSchedulingIgnoredDuringExecution = affinityTerms(l.LikesNear)
		away.RequiredDuringSchedulingIgnoredDuringExecution, _ = affinityTerms(l.Away)
		_, away.PreferredDuringSchedulingIgnoredDuringExecution = affinityTerms(l.LikesAway)
		p.Spec.Affinity.PodAffinity, p.Spec.Affinity.PodAntiAffinity = near, away
	}
	for when, keys := range map[corev1.UnsatisfiableConstraintAction][]string{corev1.DoNotSchedule: l.Spread, corev1.ScheduleAnyway: l.SoftSpread} {
		for _, k := range keys {
			p.Spec.TopologySpreadConstraints = append(p.Spec.TopologySpreadConstraints, corev1.TopologySpreadConstraint{
				MaxSkew: 1, TopologyKey: topologyKey(k), WhenUnsatisfiable: when,
				LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": l.App}},
			})
		}
	}
}

// runCommand carries out one line.
func (w *world) runCommand(line string) error {
	head, body, _ := strings.Cut(line, " {")
	if body != "" {
		body = "{" + body
	}
	f := strings.Fields(head)
	arg := func(i int) string {
		if i < len(f) {
			return f[i]
		}
		return ""
	}
	switch f[0] {
	case "node": // node n1 {cpu: 2}: it comes or changes
		var l nodeLine
		if err := yaml.UnmarshalStrict([]byte(body), &l); err != nil {
			return err
		}
		w.SetNode(l.object(arg(1)))
		return nil
	case "lose": // lose n1: the node is gone, its pods are not yet
		w.RemoveNode(arg(1))
		return nil
	case "namespace": // namespace team {tier: a}: its labels
		l := labels.Set{}
		if err := yaml.UnmarshalStrict([]byte(body), &l); err != nil {
			return err
		}
		w.SetNamespace(arg(1), l)
		return nil
	case "budget": // budget web 1: disruptions that a budget for the app allows
		allowed, err := strconv.ParseInt(arg(2), 10, 32)
		if err != nil {
			return err
		}
		w.budgets = append(w.budgets, decide.Budget{Key: types.NamespacedName{Name: arg(1)}, DisruptionsAllowed: int32(allowed)})
		return nil
	case "delete": // delete web-1 web-2: the pods are gone
		for _, name := range f[1:] {
			w.ClearNomination(types.UID(name))
			w.RemovePod(types.UID(name))
		}
		return nil
	}
	p, err := w.podOf(arg(1), body)
	if err != nil {
		return err
	}
	switch f[0] {
	case "pod": // pod web-1 n1 {cpu: 1}: it runs there already
		w.SetPod(arg(2), p)
	case "schedule": // schedule web-2 {cpu: 1}: it is decided, and counts where it goes
		w.schedule(p)
	case "score": // score web-2 {cpu: 1}: what speaks for each node
		w.score(p)
	case "preempt": // preempt web-2 {cpu: 1}: which pods would have to go for it
		w.preempt(p)
	default:
		return fmt.Errorf("unknown command")
	}
	return nil
}

// podOf returns the pod that a line describes; one that was described before
// needs no description.
func (w *world) podOf(name, body string) (*decide.PodInfo, error) {
	if known := w.pods[name]; known != nil && body == "" {
		return known, nil
	}
	var l podLine
	if err := yaml.UnmarshalStrict([]byte(body), &l); err != nil {
		return nil, err
	}
	w.pods[name] = decide.NewPodInfo(l.object(name))
	return w.pods[name], nil
}

// schedule shows all nodes that are as good as the chosen one: which of them it
// is depends on the seed alone.
func (w *world) schedule(p *decide.PodInfo) {
	s := w.Snapshot()
	var nodes []string
	for seed := range uint64(64) {
		d := decide.Pod(s, p, seed)
		if d.Node == "" {
			fmt.Fprintln(&w.out, " ", d.Message())
			return
		}
		if !slices.Contains(nodes, d.Node) {
			nodes = append(nodes, d.Node)
		}
	}
	slices.Sort(nodes)
	fmt.Fprintln(&w.out, " ", strings.Join(nodes, " or "))
	w.ClearNomination(p.Object.UID)
	w.SetPod(nodes[0], p)
}

// score shows the scorers that distinguish nodes for the pod.
func (w *world) score(p *decide.PodInfo) {
	s := w.Snapshot()
	names, scores := decide.Scores(s, p)
	for i, name := range names {
		fmt.Fprintf(&w.out, "  %-18s", name)
		for j, n := range s.NodeNames() {
			fmt.Fprintf(&w.out, " %s %3d", n, scores[i][j])
		}
		fmt.Fprintln(&w.out)
	}
}

func (w *world) preempt(p *decide.PodInfo) {
	s := w.Snapshot()
	d := decide.Pod(s, p, 0)
	if d.Node != "" {
		fmt.Fprintln(&w.out, "  fits on", d.Node)
		return
	}
	got := decide.Preempt(s, p, d, func(victim *corev1.Pod) []decide.Budget {
		return slices.DeleteFunc(slices.Clone(w.budgets), func(b decide.Budget) bool { return b.Key.Name != victim.Labels["app"] })
	})
	if got.Node == "" {
		fmt.Fprintln(&w.out, " ", got.Message)
		return
	}
	var victims []string
	for _, v := range got.Victims {
		victims = append(victims, v.Object.Name)
	}
	fmt.Fprintf(&w.out, "  %s without %s", got.Node, strings.Join(victims, ", "))
	if got.Violations > 0 {
		fmt.Fprintf(&w.out, ", %d of them against a budget", got.Violations)
	}
	fmt.Fprintln(&w.out)
	w.Nominate(p, got.Node)
}
