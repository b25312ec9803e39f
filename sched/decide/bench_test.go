package decide_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/sched/decide"
)

func node(name, zone, cpu string) *corev1.Node {
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{
			corev1.LabelHostname: name, corev1.LabelTopologyZone: zone,
		}},
		Status: corev1.NodeStatus{Allocatable: corev1.ResourceList{
			corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse("32Gi"), corev1.ResourcePods: resource.MustParse("110"),
		}},
	}
}

func pod(name, app, cpu string) *corev1.Pod {
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name), Labels: map[string]string{"app": app}},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "i"}}},
	}
	if cpu != "" {
		p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse("100Mi")}
	}
	return p
}

// BenchmarkDecide is the whole decide path, assumption and new snapshot included, for the replicas of 50 workloads,
// so many of one in a row. The names are those of the workloads of upstream's scheduler_perf.
func BenchmarkDecide(b *testing.B) {
	spread := func(app string) podLine { return podLine{App: app, Spread: []string{"zone"}} }
	for _, row := range []struct {
		name                string
		nodes, pods, inARow int
		shape               func(app string) podLine
	}{
		{"SchedulingBasic", 1000, 5000, 1, nil},
		{"SchedulingBasic", 1000, 5000, 100, nil},
		{"SchedulingBasic", 5000, 100000, 1, nil},
		{"SchedulingBasic", 5000, 100000, 100, nil},
		{"TopologySpreading", 5000, 100000, 1, spread},
		{"TopologySpreading", 5000, 100000, 100, spread},
		{"SchedulingPodAntiAffinity", 5000, 100000, 1, func(app string) podLine { return podLine{App: app, Away: []string{app + "/host"}} }},
	} {
		b.Run(fmt.Sprintf("%s/%dNodes_%dPods_%dInARow", row.name, row.nodes, row.pods, row.inARow), func(b *testing.B) {
			var batcher decide.Batcher
			c := decide.NewCluster()
			for i := range row.nodes {
				c.SetNode(node(fmt.Sprintf("node-%d", i), fmt.Sprintf("zone-%d", i%3), "32"))
			}
			for i := range row.pods {
				c.SetPod(fmt.Sprintf("node-%d", i%row.nodes), decide.NewPodInfo(pod(fmt.Sprintf("old-%d", i), fmt.Sprintf("app-%d", i%50), "100m")))
			}
			for i := 0; b.Loop(); i++ {
				name, app := fmt.Sprintf("new-%d", i), fmt.Sprintf("app-%d", i/row.inARow%50)
				object := pod(name, app, "10m")
				if row.shape != nil {
					shaped := row.shape(app).object(name)
					object.Spec.Affinity, object.Spec.TopologySpreadConstraints = shaped.Spec.Affinity, shaped.Spec.TopologySpreadConstraints
				}
				p := decide.NewPodInfo(object)
				d := batcher.DecidePod(c.Snapshot(), p, uint64(i))
				if d.Node == "" {
					b.Fatal(d.Message())
				}
				c.SetPod(d.Node, p)
				c.RemovePod(types.UID(fmt.Sprintf("new-%d", i-1000)))
			}
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "decisions/s")
		})
	}
}

// BenchmarkPreempt is one preemption by a pod with a spread constraint and
// anti-affinity, on 500 nodes with 30 pods each that it may push aside.
func BenchmarkPreempt(b *testing.B) {
	c := decide.NewCluster()
	for i := range 500 {
		c.SetNode(node(fmt.Sprintf("node-%d", i), fmt.Sprintf("zone-%d", i%3), "3"))
	}
	for i := range 15000 {
		c.SetPod(fmt.Sprintf("node-%d", i%500), decide.NewPodInfo(pod(fmt.Sprintf("old-%d", i), fmt.Sprintf("app-%d", i%50), "100m")))
	}
	high := podLine{App: "a", CPU: resource.MustParse("1"), Memory: resource.MustParse("100Mi"), Spread: []string{"zone"}, Away: []string{"a/host"}}
	high.Priority = new(int32(1000))
	p, s := decide.NewPodInfo(high.object("new")), c.Snapshot()
	d := decide.Pod(s, p, 1)
	for b.Loop() {
		if got := decide.Preempt(s, p, d, nil); got.Node == "" {
			b.Fatal(got.Message)
		}
	}
}
