package config_test

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/sched/config"
	"skein.dev/skein/sched/decide"
)

const head = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n"

func withArgs(plugin, args string) string {
	return "profiles: [{pluginConfig: [{name: " + plugin + ", args: " + args + "}]}]"
}

func withPlugins(sets string) string { return "profiles: [{plugins: " + sets + "}]" }

func TestWhatIsNotFollowedIsRefusedByName(t *testing.T) {
	for text, want := range map[string]string{
		"profile: []":                         `unknown field "profile"`,
		"leaderElection: {leaderElect: true}": "leaderElection: Forbidden",
		"clientConnection: {kubeconfig: /k}":  "clientConnection: Forbidden",
		"podInitialBackoffSeconds: 20":        "podMaxBackoffSeconds: Invalid",

		"profiles: [{schedulerName: a}, {}]":                 "profiles[1].schedulerName: Required",
		"profiles: [{schedulerName: a}, {schedulerName: a}]": "profiles[1].schedulerName: Duplicate",

		withPlugins("{multiPoint: {enabled: [{name: Coscheduling}]}}"): `multiPoint.enabled[0].name: Unsupported value: "Coscheduling"`,
		withPlugins("{filter: {enabled: [{name: ImageLocality}]}}"):    "filter.enabled[0].name: Unsupported",
		withPlugins("{score: {disabled: [{name: Typo}]}}"):             "score.disabled[0].name: Unsupported",
		withPlugins("{bind: {disabled: [{name: '*'}]}}"):               "DefaultBinder cannot be disabled",
		withPlugins("{preScore: {disabled: [{name: NodeAffinity}]}}"):  "NodeAffinity cannot be disabled here while it is enabled for score",

		withArgs("NodeResourcesFit", "{strategy: {}}"):                                      `unknown field "strategy"`,
		withArgs("NodeResourcesFit", "{scoringStrategy: {type: Best}}"):                     "scoringStrategy.type: Unsupported",
		withArgs("NodeResourcesFit", "{scoringStrategy: {type: RequestedToCapacityRatio}}"): "shape: Required",
		withArgs("VolumeBinding", "{shape: [{utilization: 5}, {utilization: 5}]}"):          "shape[1].utilization: Invalid",
		withArgs("VolumeBinding", "{bindTimeoutSeconds: 5}"):                                "bindTimeoutSeconds: Forbidden",

		"extenders: [{urlPrefix: 'http://e', preemptVerb: p}]":              "preemptVerb: Forbidden",
		"extenders: [{urlPrefix: 'https://e', tlsConfig: {keyData: a2V5}}]": "keyData: Forbidden",
		"extenders: [{urlPrefix: 'http://e', prioritizeVerb: p}]":           "weight: Invalid",
	} {
		if _, err := config.Parse(head + text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: got %v, want one line with %q", text, err, want)
		}
	}
}

func decode[T any](t *testing.T, text string) *T {
	t.Helper()
	var out T
	if err := yaml.UnmarshalStrict([]byte(text), &out); err != nil {
		t.Fatal(err)
	}
	return &out
}

// newCluster has the nodes empty, half and full, named for their CPUs. A replica of the pod in
// question runs on half, and one on full wants it near.
func newCluster(t *testing.T) *decide.Snapshot {
	t.Helper()
	c := decide.NewCluster()
	for _, name := range []string{"empty", "half", "full"} {
		c.SetNode(decode[corev1.Node](t, "{metadata: {name: "+name+", labels: {host: "+name+"}}, status: {allocatable: {cpu: 10, memory: 10Gi, pods: 9}}}"))
	}
	c.SetPod("half", decide.NewPodInfo(decode[corev1.Pod](t, "{metadata: {uid: a, labels: {app: web}}, spec: {containers: [{resources: {requests: {cpu: 4, memory: 4Gi}}}]}}")))
	c.SetPod("full", decide.NewPodInfo(decode[corev1.Pod](t, `{metadata: {uid: b}, spec: {containers: [{resources: {requests: {cpu: 8}}}],
  affinity: {podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: host, labelSelector: {matchLabels: {app: friend}}}]}}}}`)))
	return c.Snapshot()
}

func TestAProfileDecidesWherePodsGo(t *testing.T) {
	const (
		plain   = "{spec: {containers: [{resources: {requests: {cpu: 1, memory: 1Gi}}}]}}"
		device  = "{spec: {containers: [{resources: {requests: {example.com/device: 1}}}]}}"
		friend  = "{metadata: {labels: {app: friend}}}"
		replica = "{metadata: {labels: {app: web}, ownerReferences: [{kind: ReplicaSet, controller: true}]}, spec: {nodeSelector: {host: half}}}"
		onHalf  = "[{key: host, operator: In, values: [half]}]"
	)
	for _, row := range []struct{ rule, text, pod, want string }{
		{"by default the emptiest", "", plain, "empty"},
		{"least allocated, of one resource", withArgs("NodeResourcesFit", "{scoringStrategy: {type: LeastAllocated, resources: [{name: cpu}]}}"), "{}", "empty"},
		{"most allocated, by weights", withArgs("NodeResourcesFit", "{scoringStrategy: {type: MostAllocated, resources: [{name: cpu, weight: 9}, {name: memory}]}}"), "{}", "full"},
		{"a shape with its peak in the middle", withArgs("NodeResourcesFit", `{scoringStrategy: {type: RequestedToCapacityRatio,
  requestedToCapacityRatio: {shape: [{utilization: 0, score: 0}, {utilization: 50, score: 10}, {utilization: 100, score: 0}]}}}`), plain, "half"},
		{"no scores", withPlugins("{preScore: {disabled: [{name: '*'}]}, score: {disabled: [{name: '*'}]}}"), plain, "empty full half"},
		{"balance alone", withPlugins("{score: {disabled: [{name: NodeResourcesFit}]}}"), plain, "empty half"},
		{"balance of one resource is perfect", `profiles: [{plugins: {score: {disabled: [{name: NodeResourcesFit}]}},
  pluginConfig: [{name: NodeResourcesBalancedAllocation, args: {resources: [{name: cpu}]}}]}]`, plain, "empty full half"},
		{"a resource that nobody has", "", device, ""},
		{"is ignored by its group", withArgs("NodeResourcesFit", "{ignoredResourceGroups: [example.com]}"), device, "empty"},
		{"or with the whole rule", withPlugins("{filter: {disabled: [{name: NodeResourcesFit}]}}"), device, "empty"},
		{"a bound pod's affinity draws", "", friend, "full"},
		{"unless it weighs nothing", withArgs("InterPodAffinity", "{hardPodAffinityWeight: 0}"), friend, "empty"},
		{"or is ignored", withArgs("InterPodAffinity", "{ignorePreferredTermsOfExistingPods: true}"), friend, "empty"},
		{"or is outweighed", withPlugins("{multiPoint: {enabled: [{name: NodeResourcesFit, weight: 20}]}}"), friend, "empty"},
		{"added affinity is required", withArgs("NodeAffinity",
			"{addedAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: "+onHalf+"}]}}}"), plain, "half"},
		{"or preferred", withArgs("NodeAffinity",
			"{addedAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: "+onHalf+"}}]}}"), plain, "half"},
		{"a replica may join another", "", replica, "half"},
		{"unless a default constraint forbids it", withArgs("PodTopologySpread",
			"{defaultingType: List, defaultConstraints: [{maxSkew: 1, topologyKey: host, whenUnsatisfiable: DoNotSchedule, nodeAffinityPolicy: Ignore}]}"), replica, ""},
	} {
		t.Run(row.rule, func(t *testing.T) {
			c, err := config.Parse(head + row.text)
			if err != nil {
				t.Fatal(err)
			}
			s, p := newCluster(t), decide.NewPodInfo(decode[corev1.Pod](t, row.pod))
			p.Profile = c.Profiles[corev1.DefaultSchedulerName]
			var nodes []string
			for seed := range uint64(32) {
				nodes = append(nodes, decide.Pod(s, p, seed).Node)
			}
			slices.Sort(nodes)
			if got := strings.Join(slices.Compact(nodes), " "); got != row.want {
				t.Errorf("got %q, want %q", got, row.want)
			}
		})
	}
}
