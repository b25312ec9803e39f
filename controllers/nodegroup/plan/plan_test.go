package plan_test

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/api/component"
	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/controllers/nodegroup/plan"
	"skein.dev/skein/sched"
)

// world is a cluster that is decided on round by round, with the scheduler's own rules.
type world struct {
	*testing.T
	plan.Cluster
	veto error
}

func newWorld(t *testing.T) *world {
	t.Helper()
	client := kubernetes.NewForConfigOrDie(&rest.Config{}) // it is never asked
	rules, err := sched.New(sched.Config{Kit: component.Kit{
		Client: client, Informers: informers.NewSharedInformerFactory(client, 0), Recorder: &events.FakeRecorder{}, Log: slog.New(slog.DiscardHandler),
	}})
	if err != nil {
		t.Fatal(err)
	}
	w, made := &world{T: t}, 0
	w.Cluster = plan.Cluster{
		Now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), NewSimulation: func() plan.Simulation { return rules.NewSimulation() },
		CheckQuorum: func(string) error { return w.veto }, Suffix: func() string { made++; return fmt.Sprint(made) },
		CheckSnapshots: func(string) error { return nil },
	}
	w.addNode("fixed", "4")
	w.Now = w.Now.Add(time.Hour)
	return w
}

func parse[T any](w *world, text string) *T {
	w.Helper()
	out := new(T)
	if err := yaml.UnmarshalStrict([]byte(text), out); err != nil {
		w.Fatalf("%s: %v", text, err)
	}
	return out
}

func (w *world) addGroup(name, spec string, instances ...string) {
	g := plan.Group{NodeGroup: parse[meshv1.NodeGroup](w, `{metadata: {name: `+name+`}, spec: {provisionTimeout: 15m,
		scaleDown: {utilizationPercent: 50, unneededTime: 10m, unreadyTime: 20m}, `+spec+`}}`)}
	for _, id := range instances {
		g.Instances = append(g.Instances, plan.Instance{ID: id})
	}
	w.Groups = append(w.Groups, g)
}

func (w *world) addNode(name, cpu string) *corev1.Node {
	n := parse[corev1.Node](w, fmt.Sprintf(`{metadata: {name: %s, labels: {kubernetes.io/hostname: %[1]s}},
		status: {allocatable: {cpu: %q, pods: "110"}, conditions: [{type: Ready, status: "True"}]}}`, name, cpu))
	n.CreationTimestamp, w.Nodes = metav1.NewTime(w.Now), append(w.Nodes, n)
	return n
}

// addPod adds a ReplicaSet's pod; without a node the scheduler has found none.
func (w *world) addPod(node, cpu, spec string) *corev1.Pod {
	p := parse[corev1.Pod](w, fmt.Sprintf(`{metadata: {namespace: app, labels: {app: web}, ownerReferences: [{kind: ReplicaSet, controller: true}]},
		spec: {nodeName: %q, containers: [{resources: {requests: {cpu: %q}}}], %s}, status: {conditions: [{type: PodScheduled, status: "False", reason: Unschedulable}]}}`, node, cpu, spec))
	p.Name = fmt.Sprint("p", len(w.Pods))
	p.UID, w.Pods = types.UID(p.Name), append(w.Pods, p)
	return p
}

// expect lets time pass and decides. want is the calls and evictions; words are looked for in the
// status and the events.
func (w *world) expect(after time.Duration, want string, words ...string) {
	w.Helper()
	w.Now = w.Now.Add(after)
	for i, g := range w.Groups {
		w.Groups[i].UnreadyFor = map[string]time.Duration{}
		for _, m := range g.Status.Machines {
			if m.Phase == meshv1.MachineUnready {
				w.Groups[i].UnreadyFor[m.Name] = g.UnreadyFor[m.Name] + after
			}
		}
	}
	next := plan.Decide(w.Cluster)
	var done []string
	said := ""
	for i, g := range next.Groups {
		w.Groups[i].Status, w.Groups[i].Results = g.Status, nil
		for _, c := range g.Calls {
			done = append(done, string(c.Verb)+" "+c.Machine.Name)
		}
		for _, p := range g.Evict {
			done = append(done, "evict "+p.Name)
		}
		for _, m := range g.Status.Machines {
			said += fmt.Sprintln(m.Name, m.Phase, m.Message)
		}
		for _, e := range g.Events {
			said += fmt.Sprintln(e.Reason, e.Message)
		}
		said += fmt.Sprintln(g.Status.Conditions[0].Reason, g.Status.Conditions[0].Message)
	}
	for _, n := range next.Nodes {
		w.Nodes[slices.IndexFunc(w.Nodes, func(o *corev1.Node) bool { return o.Name == n.Name })] = n
	}
	for _, why := range next.Unhelped {
		said += why + "\n"
	}
	if got := strings.Join(done, ", "); got != want {
		w.Fatalf("got %q, want %q:\n%s", got, want, said)
	}
	for _, word := range words {
		if !strings.Contains(said, word) {
			w.Fatalf("no %q in:\n%s", word, said)
		}
	}
}

func (w *world) endCall(verb plan.Verb, machine string, err error) {
	w.Groups[0].Results = map[string]plan.Result{machine: {Verb: verb, Err: err}}
}

const fourCores = `maxSize: 3, template: {allocatable: {cpu: "4"}}`

func TestGroupsGrowByWhatWaitingPodsNeed(t *testing.T) {
	const apart = `affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}]}}`
	for _, row := range []struct {
		name, group, other, pods, spec string
		daemon                         bool
		want, said                     string
	}{
		{name: "as few as hold them", group: fourCores, pods: "1 3 1 3", want: "create g-1, create g-2", said: "TriggeredScaleUp"},
		{name: "DaemonSets take their share", group: fourCores, pods: "2 2", daemon: true, want: "create g-1, create g-2"},
		{name: "by the scheduler's rules", group: fourCores, pods: "1 1", spec: apart, want: "create g-1, create g-2"},
		{name: "up to the largest size", group: fourCores, pods: "3 3 3 3", want: "create g-1, create g-2, create g-3", said: "g: max node group size reached"},
		{name: "not for a pod that no machine holds", group: fourCores, pods: "5", said: "didn't trigger scale-up: g: Insufficient cpu"},
		{name: "nor for an expendable one", group: fourCores, pods: "1", spec: "priority: -11"},
		{name: "nor past a taint", group: `maxSize: 3, template: {allocatable: {cpu: "4"}, taints: [{key: k, effect: NoSchedule}]}`, pods: "1", said: "untolerated taint"},
		{name: "nor blindly", group: "maxSize: 3", pods: "1", said: "NoTemplate"},
		{name: "but to the least size", group: "minSize: 2, maxSize: 3", want: "create g-1, create g-2"},
		{name: "the group that wastes least", group: `maxSize: 3, template: {allocatable: {cpu: "32"}}`, other: fourCores, pods: "3", want: "create h-1"},
		{name: "and another for the rest", group: `maxSize: 3, template: {allocatable: {cpu: "32"}}`, other: fourCores, pods: "4 9", want: "create g-2, create h-1"},
		{name: "the one with the label", group: fourCores, other: `maxSize: 1, template: {labels: {disk: ssd}, allocatable: {cpu: "8"}}`, pods: "1", spec: "nodeSelector: {disk: ssd}", want: "create h-1"},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t)
			w.addPod("fixed", "4", "")
			if w.addGroup("g", row.group); row.other != "" {
				w.addGroup("h", row.other)
			}
			if row.daemon {
				w.DaemonSets = append(w.DaemonSets, parse[appsv1.DaemonSet](w, `spec: {template: {spec: {containers: [{resources: {requests: {cpu: 100m}}}]}}}`))
			}
			for cpu := range strings.FieldsSeq(row.pods) {
				w.addPod("", cpu, row.spec)
			}
			w.expect(0, row.want, row.said)
			w.expect(time.Minute, "") // those that are coming count
		})
	}
}

func TestAMachineComesUnderItsProvidersNameAndShowsWhatTheNextIsLike(t *testing.T) {
	w := newWorld(t)
	w.addGroup("g", `maxSize: 3, template: {allocatable: {cpu: "16"}, labels: {disk: ssd}, taints: [{key: k, effect: PreferNoSchedule}]}`)
	pod := w.addPod("", "6", "")
	w.expect(0, "create g-1")
	w.Groups[0].Instances = []plan.Instance{{ID: "cloud://zone/i-7"}}
	w.addNode("host", "8").Spec.ProviderID = "cloud://zone/i-7"
	w.expect(time.Minute, "", "g-1 Coming")
	if n := w.Nodes[1]; n.Labels["disk"] != "ssd" || len(n.Spec.Taints) != 1 {
		t.Errorf("the template was not applied: %v", n)
	}
	pod.Spec.NodeName = "host"
	w.addPod("", "9", "")
	w.expect(time.Second, "", "ready as node host", "Insufficient cpu")
}

func TestAMachineThatNeverComesIsDeletedAndTheGroupWaitsLongerEachTime(t *testing.T) {
	w := newWorld(t)
	w.addGroup("g", fourCores)
	w.addPod("fixed", "4", "")
	w.addPod("", "1", "")
	w.expect(0, "create g-1")
	w.Groups[0].Instances = []plan.Instance{{ID: "g-1"}}
	w.expect(14*time.Minute, "")
	w.expect(time.Minute, "leave g-1", "Backoff", "not ready within 15m")
	w.endCall(plan.Leave, "g-1", nil)
	w.expect(0, "delete g-1")
	w.Groups[0].Instances = nil
	w.expect(0, "forget g-1")
	w.endCall(plan.Forget, "g-1", nil)
	w.expect(4*time.Minute, "", "g: in backoff")
	w.expect(time.Minute, "create g-2")
	w.endCall(plan.Create, "g-2", errors.New("out of stock"))
	w.expect(0, "leave g-2", "out of stock")
	w.Groups[0].Busy = map[string]bool{"g-2": true}
	w.expect(9*time.Minute, "")
	w.addGroup("h", fourCores)
	w.expect(0, "create h-3")
}

func TestAMachineThatMayBeANodeIsNeverDeleted(t *testing.T) {
	w := newWorld(t)
	w.addGroup("g", "minSize: 2, maxSize: 2", "found")
	w.expect(0, "create g-1", "found Unregistered")
	w.Groups[0].Instances = append(w.Groups[0].Instances, plan.Instance{ID: "cloud://i-7"})
	w.addNode("host", "4")
	w.expect(time.Hour, "", "it may be node host")
	w.expect(24*time.Hour, "", "g-1 Unregistered", "found Unregistered")
}

func TestWhatKeepsANodeIsSaid(t *testing.T) {
	const prefix = "cluster-autoscaler.kubernetes.io/"
	annotate := func(key, value string, more func(*world, *corev1.Pod)) func(*world, *corev1.Pod) {
		return func(w *world, p *corev1.Pod) {
			if p.Annotations = map[string]string{prefix + key: value}; more != nil {
				more(w, p)
			}
		}
	}
	bare := func(_ *world, p *corev1.Pod) { p.OwnerReferences = nil }
	scratch := func(w *world, p *corev1.Pod) {
		p.Spec.Volumes = *parse[[]corev1.Volume](w, `[{name: ram, emptyDir: {medium: Memory}}, {name: cache, emptyDir: {}}]`)
	}
	budget := func(w *world, _ *corev1.Pod) {
		w.Budgets = append(w.Budgets, parse[policyv1.PodDisruptionBudget](w, `{metadata: {namespace: app, name: b}, spec: {selector: {matchLabels: {app: web}}}}`))
	}
	volume := func(key, value string) func(*world, *corev1.Pod) {
		return func(w *world, _ *corev1.Pod) {
			w.Nodes[1].Labels[key] = value
			w.Volumes = append(w.Volumes, parse[corev1.PersistentVolume](w, `{metadata: {name: data}, spec: {
				nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: `+key+`, operator: In, values: [`+value+`]}]}]}}}}`))
		}
	}
	for name, row := range map[string]struct {
		change func(*world, *corev1.Pod)
		said   string
	}{
		"nothing":          {func(*world, *corev1.Pod) {}, "a Draining"},
		"load":             {func(w *world, _ *corev1.Pod) { w.addPod("a", "1", "") }, "pods request 50 %"},
		"no room":          {func(w *world, _ *corev1.Pod) { w.addPod("fixed", "3500m", "") }, "app/p0 would fit on no other node"},
		"a pod that waits": {func(w *world, _ *corev1.Pod) { w.addPod("fixed", "2", ""); w.addPod("", "3", "") }, "needed for pending pods"},
		"minimum size":     {func(w *world, _ *corev1.Pod) { w.Groups[0].Min = 1 }, "minimum size"},
		"the group's wish": {func(w *world, _ *corev1.Pod) { w.Groups[0].Spec.ScaleDown.Disabled = true }, "disabled for the group"},
		"the node's": {func(w *world, _ *corev1.Pod) {
			w.Nodes[1].Annotations = map[string]string{prefix + "scale-down-disabled": "true"}
		}, "scale-down-disabled"},
		"the pod's":            {annotate("safe-to-evict", "false", nil), "safe-to-evict=false"},
		"a bare pod":           {bare, "has no controller"},
		"that is given up":     {annotate("safe-to-evict", "true", bare), "a Draining"},
		"a local volume":       {scratch, "data in its volume cache"},
		"that is given up too": {annotate("safe-to-evict-local-volumes", "x, cache", scratch), "a Draining"},
		"a pod of the system":  {func(_ *world, p *corev1.Pod) { p.Namespace = "kube-system" }, "is in kube-system"},
		"a budget":             {annotate("safe-to-evict", "true", budget), "PodDisruptionBudget b"},
		"a volume of no pod":   {volume("example.com/node", "a"), "volume data is on its disk"},
		"not one of the zone":  {volume("topology.kubernetes.io/zone", "z"), "a Draining"},
		"a snapshot": {func(w *world, _ *corev1.Pod) {
			w.CheckSnapshots = func(string) error { return errors.New("snapshot s") }
		}, "a Ready snapshot s"},
		"the quorum": {func(w *world, _ *corev1.Pod) { w.veto = errors.New("its vote is needed") }, "its vote is needed"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.addGroup("g", "maxSize: 3", "a")
			w.addNode("a", "4")
			row.change(w, w.addPod("a", "1", ""))
			w.expect(0, "")
			w.expect(9*time.Minute, "", "a Ready")
			w.expect(time.Minute, "", row.said)
		})
	}
}

func TestMachinesGoOneAtATimeAndLeaveTheMeshBeforeTheyAreDeleted(t *testing.T) {
	w := newWorld(t)
	w.addGroup("g", "maxSize: 3", "a", "b", "c")
	w.addPod("fixed", "2", "")
	for _, name := range []string{"a", "b", "c"} {
		w.addNode(name, "4")
		w.addPod(name, "1500m", "")
	}
	w.expect(0, "", "c Ready it is needed for pending pods, or for the pods of a node") // the same room is not counted twice
	w.expect(10*time.Minute, "", "a Draining", "b Ready")
	w.expect(0, "evict p1", "b Ready")
	w.Pods[1].Spec.NodeName = "fixed"
	w.expect(0, "leave a")
	w.endCall(plan.Leave, "a", nil)
	w.Nodes = slices.Delete(w.Nodes, 1, 2)
	w.expect(0, "delete a", "b Draining")
	w.endCall(plan.Delete, "a", errors.New("busy"))
	w.Pods[2].Annotations = map[string]string{"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}
	w.expect(0, "", "a Deleting busy", "machine b is not removed")
	if taints := w.Nodes[1].Spec.Taints; len(taints) > 0 {
		t.Errorf("b has %v", taints)
	}
	w.expect(3*time.Minute, "leave a")
}

func TestAMachineThatTheMeshDoesNotLetGoStays(t *testing.T) {
	w := newWorld(t)
	w.addGroup("g", "maxSize: 3", "a")
	w.addNode("a", "4")
	w.expect(0, "")
	w.expect(10*time.Minute, "")
	w.expect(0, "leave a")
	w.endCall(plan.Leave, "a", errors.New("a voter has died"))
	w.expect(0, "", "a Ready", "a voter has died")
	w.expect(9*time.Minute, "", "a Ready")
}

func TestTheMeshForgetsASilentMachineOnlyOnceItIsDeleted(t *testing.T) {
	w := newWorld(t)
	w.addGroup("g", "minSize: 1, maxSize: 1", "a")
	w.addNode("a", "4").Status.Conditions = nil
	w.expect(0, "", "a Unready")
	w.Nodes[0].Status.Conditions[0].Status = corev1.ConditionUnknown
	w.expect(time.Hour, "", "most nodes are not ready")
	w.Nodes[0].Status.Conditions[0].Status = corev1.ConditionTrue
	w.expect(0, "", "a Leaving")
	w.expect(0, "leave a")
	w.endCall(plan.Leave, "a", nil)
	w.expect(0, "delete a")
	w.endCall(plan.Delete, "a", nil)
	w.expect(time.Minute, "")
	w.Groups[0].Problem, w.Groups[0].Instances = "timeout", nil
	w.expect(time.Hour, "", "ProviderFailed")
	w.Groups[0].Problem = ""
	w.expect(0, "forget a")
	w.endCall(plan.Forget, "a", nil)
	w.Nodes = w.Nodes[:1]
	w.expect(0, "create g-1")
}

func TestAMachineThatHasJoinedWhileNobodyLookedIsNotGivenUp(t *testing.T) {
	w := newWorld(t)
	w.addGroup("g", "minSize: 2, maxSize: 2")
	w.expect(0, "create g-1, create g-2")
	w.Groups[0].Instances = []plan.Instance{{ID: "g-1"}, {ID: "g-2"}}
	w.addNode("g-1", "4")
	w.addNode("g-2", "4").Status.Conditions = nil
	w.expect(time.Hour, "", "g-1 Ready", "g-2 Unready")
}

func TestWhatKeepsAMachineThatIsNotReady(t *testing.T) {
	for said, change := range map[string]func(*world){
		"a Leaving": func(*world) {},
		"a Unready pod app/p0 has data in its volume d": func(w *world) {
			w.addPod("a", "1", "volumes: [{name: d, hostPath: {path: /d}}]").DeletionTimestamp = new(metav1.NewTime(w.Now))
		},
		"a Unready pod app/p0 has the annotation": func(w *world) {
			w.addPod("a", "1", "").Annotations = map[string]string{"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}
		},
		"a Unready most nodes of the group": func(w *world) { w.Nodes[3].Status.Conditions = nil },
		"a Unready \n": func(w *world) {
			w.Now = w.Now.Add(time.Hour)
			w.Groups[0].Spec.ScaleDown.UnreadyTime.Duration = time.Hour
		},
	} {
		w := newWorld(t)
		w.addGroup("g", "minSize: 2, maxSize: 2", "a", "b")
		w.addNode("other", "4")
		w.addNode("a", "4").Status.Conditions = nil
		w.addNode("b", "4")
		w.expect(0, "")
		change(w)
		w.expect(20*time.Minute, "", said)
	}
}

func TestAMachineThatJoinsWhileItsDeletionFailsKeepsItsData(t *testing.T) {
	w := newWorld(t)
	w.addGroup("g", "maxSize: 1", "a")
	w.Groups[0].Status.Machines = []meshv1.Machine{{Name: "a", ID: "a", Phase: meshv1.MachineDeleting}}
	w.addNode("a", "4")
	w.addPod("a", "1", "volumes: [{name: d, hostPath: {path: /d}}]")
	w.expect(0, "", "machine a is not removed")
}

func TestAFailedCreateDoesNotCostAnotherItsMachine(t *testing.T) {
	w := newWorld(t)
	w.addGroup("g", "minSize: 2, maxSize: 2")
	w.expect(0, "create g-1, create g-2")
	w.Groups[0].Instances = []plan.Instance{{ID: "i-7"}}
	w.expect(0, "")
	w.endCall(plan.Create, "g-1", errors.New("quota"))
	w.expect(0, "leave g-1")
	if all := w.Groups[0].Status.Machines; all[0].ID != "" || all[1].ID != "i-7" {
		t.Errorf("got %+v", all)
	}
}

func TestAForgedStatusRemovesNoOtherNode(t *testing.T) {
	for _, phase := range []meshv1.MachinePhase{meshv1.MachineComing, meshv1.MachineUnready, meshv1.MachineLeaving, meshv1.MachineDeleting} {
		for _, node := range []string{"", "fixed"} {
			w := newWorld(t)
			w.addNode("other", "4")
			w.Nodes[0].Status.Conditions = nil
			w.Nodes[1].CreationTimestamp = metav1.Time{}
			w.addGroup("g", "maxSize: 1")
			w.Groups[0].Status.Machines = []meshv1.Machine{{Name: "fixed", Node: node, Phase: phase, Since: metav1.NewTime(w.Now)}}
			for range 3 {
				w.expect(time.Hour, "")
			}
		}
	}
}

func TestProvidersMakeFewMachinesAtATime(t *testing.T) {
	w := newWorld(t)
	w.addGroup("g", "minSize: 1000, maxSize: 1000")
	first := plan.Decide(w.Cluster).Groups[0]
	if len(first.Calls) != 16 {
		t.Fatalf("%d calls", len(first.Calls))
	}
	w.Groups[0].Status, w.Groups[0].Busy = first.Status, map[string]bool{}
	for _, c := range first.Calls[1:] {
		w.Groups[0].Busy[c.Machine.Name] = true
	}
	w.expect(0, "create g-17")
}

// countingSimulation counts the pods that are put on nodes.
type countingSimulation struct {
	plan.Simulation
	placed *int
}

func (s countingSimulation) SetPod(p *corev1.Pod, node string) {
	if s.Simulation.SetPod(p, node); node != "" {
		*s.placed++
	}
}

func TestATenantsHopelessPodsCostLittleAndStarveNobody(t *testing.T) {
	w := newWorld(t)
	w.addGroup("g", fourCores)
	w.DaemonSets = append(w.DaemonSets, &appsv1.DaemonSet{})
	w.addPod("fixed", "4", "")
	w.addPod("", "1", "").Namespace = "modest"
	huge := w.addPod("", "1000", "")
	for i := range 1000 {
		pod := *huge
		pod.UID = types.UID(fmt.Sprint("huge", i))
		w.Pods = append(w.Pods, &pod)
	}
	placed, simulate := 0, w.NewSimulation
	w.NewSimulation = func() plan.Simulation { return countingSimulation{simulate(), &placed} }
	if w.expect(0, "create g-1"); placed > 20 {
		t.Errorf("%d pods were placed", placed)
	}
}
