package sched

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/sched/decide"
)

// Simulation is a cluster in which nodes and pods can be tried out by the scheduler's rules.
// It changes nothing outside itself, and is not safe for concurrent use.
type Simulation struct {
	scheduler *Scheduler
	profiles  map[string]*decide.Profile
	cluster   *decide.Cluster
	devices   simulatedDevices
}

// NewSimulation returns a cluster without nodes and pods. Namespaces and volumes are those that the
// informers show; the scheduler need not run. Extenders are not asked.
func (s *Scheduler) NewSimulation() *Simulation {
	c := decide.NewCluster()
	for _, obj := range s.namespaces.GetStore().List() {
		if n, ok := obj.(*corev1.Namespace); ok {
			c.SetNamespace(n.Name, n.Labels)
		}
	}
	now, _ := s.loadConfig() // the holder of the role tells of an error
	return &Simulation{scheduler: s, profiles: now.Profiles, cluster: c}
}

// SetNode adds a node, with the pods that are set on it.
func (s *Simulation) SetNode(n *corev1.Node) { s.cluster.SetNode(n) }

// RemoveNode takes a node away. Its pods count again when it is set again.
func (s *Simulation) RemoveNode(name string) { s.cluster.RemoveNode(name) }

// SetPod counts a pod on a node and no longer on any other; with "" on none.
func (s *Simulation) SetPod(p *corev1.Pod, node string) {
	s.devices.movePod(p.UID, node)
	if node == "" {
		s.cluster.RemovePod(p.UID)
		return
	}
	s.cluster.SetPod(node, decide.NewPodInfo(p))
}

// Judge returns a function that says why a node does not fit a pod that is on none, "" if it does.
func (s *Simulation) Judge(p *corev1.Pod) func(node string) string {
	pod := decide.NewPodInfo(p)
	pod.Profile = s.profiles[p.Spec.SchedulerName]
	if _, blocked := s.scheduler.checkClaims(pod); blocked != "" {
		return func(string) string { return blocked }
	}
	s.devices.checkPod(s.scheduler.devices, pod)
	snapshot := s.cluster.Snapshot()
	judge := decide.NewJudge(snapshot, pod)
	return func(node string) string {
		n := snapshot.Node(node)
		if n == nil {
			return "node not found"
		}
		return strings.Join(judge(n), ", ")
	}
}
