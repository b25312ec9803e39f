package sched_test

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/setting"
	"skein.dev/skein/sched/decide"
)

// runGroupCommand carries out the commands of transcripts that are about pod groups, deadlines and
// the configuration.
func (w *world) runGroupCommand(verb, name string, options map[string]string) (known bool, err error) {
	tracker := w.client.Tracker()
	groups := schedulingv1beta1.SchemeGroupVersion.WithResource("podgroups")
	switch verb {
	case "group": // group mpi min=3 priority=5 disrupt=all within=rack; without min it is no gang
		return true, tracker.Add(groupWith(name, options))
	case "regroup": // regroup mpi min=2
		obj, err := tracker.Get(groups, "default", name)
		if err != nil {
			return true, err
		}
		g := obj.(*schedulingv1beta1.PodGroup).DeepCopy()
		g.Spec.SchedulingPolicy = groupWith(name, options).Spec.SchedulingPolicy
		return true, tracker.Update(groups, g, "default")
	case "pods": // pods mpi count=3 cpu=1: mpi-1 to mpi-3, of the group mpi
		count, err := strconv.Atoi(options["count"])
		options["group"] = name
		for i := range count {
			err = errors.Join(err, tracker.Add(podWith(fmt.Sprintf("%s-%d", name, i+1), options)))
			time.Sleep(time.Millisecond)
		}
		return true, err
	case "gpu": // gpu a node=n1: a device comes
		return true, tracker.Add(&resourcev1.ResourceSlice{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: resourcev1.ResourceSliceSpec{
			Driver: "d", NodeName: new(options["node"]), Pool: resourcev1.ResourcePool{Name: name, ResourceSliceCount: 1}, Devices: []resourcev1.Device{{Name: name}},
		}})
	case "gpuclaim": // gpuclaim one: a claim for one device
		all := oneDevice(name)
		_ = tracker.Add(all[1]) // their class, unless it is there
		return true, tracker.Add(all[len(all)-1])
	case "refuse", "allow": // every binding of this pod
		w.unbindable[name] = verb == "refuse"
	case "stop": // nobody holds the role
		w.stop()
	case "start":
		w.start()
	case "run": // the pod's containers have started
		return true, w.changePod(name, func(p *corev1.Pod) { p.Status.Phase = corev1.PodRunning })
	case "annotate": // annotate web start-by=1m
		return true, w.changePod(name, func(p *corev1.Pod) { addGroupAndDeadline(p, options) })
	case "configure": // configure packing: with that file of testdata/config; without a name with none
		_ = tracker.Delete(corev1.SchemeGroupVersion.WithResource("configmaps"), metav1.NamespaceSystem, setting.SchedulerConfigMap)
		if name != "" {
			text, readErr := os.ReadFile("testdata/config/" + name + ".yaml")
			err = errors.Join(readErr, tracker.Add(schedulerConfigMap(string(text))))
		}
		time.Sleep(2 * time.Second)
	default:
		return false, nil
	}
	return true, err
}

func schedulerConfigMap(text string) *corev1.ConfigMap {
	return &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: setting.SchedulerConfigMap},
		Data:       map[string]string{setting.SchedulerConfigKey: text},
	}
}

func groupWith(name string, options map[string]string) *schedulingv1beta1.PodGroup {
	g := &schedulingv1beta1.PodGroup{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"}}
	priority, _ := strconv.ParseInt(options["priority"], 10, 32)
	g.Spec.Priority = new(int32(priority))
	if count, err := strconv.ParseInt(options["min"], 10, 32); err == nil {
		g.Spec.SchedulingPolicy.Gang = &schedulingv1beta1.GangSchedulingPolicy{MinCount: int32(count)}
	}
	if options["disrupt"] == "all" {
		g.Spec.DisruptionMode = &schedulingv1beta1.DisruptionMode{All: &schedulingv1beta1.AllDisruptionMode{}}
	}
	if key := options["within"]; key != "" {
		g.Spec.SchedulingConstraints = &schedulingv1beta1.PodGroupSchedulingConstraints{Topology: []schedulingv1beta1.TopologyConstraint{{Key: key}}}
	}
	return g
}

func nodeWith(name string, options map[string]string) *corev1.Node {
	n := node(name, cmp.Or(options["cpu"], "4"))
	if rack := options["rack"]; rack != "" {
		n.Labels["rack"] = rack
	}
	if image := options["image"]; image != "" {
		n.Status.Images = []corev1.ContainerImage{{Names: []string{image}, SizeBytes: 1 << 20}}
	}
	if feature := options["feature"]; feature != "" {
		n.Status.DeclaredFeatures = []string{feature}
	}
	return n
}

// addGroupAndDeadline applies the options group, image, restart-all and start-by, a time from now.
func addGroupAndDeadline(p *corev1.Pod, options map[string]string) {
	if name := options["group"]; name != "" {
		p.Spec.SchedulingGroup = &corev1.PodSchedulingGroup{PodGroupName: &name}
	}
	c := &p.Spec.Containers[0]
	c.Image = cmp.Or(options["image"], c.Image)
	if options["restart-all"] != "" {
		c.RestartPolicyRules = []corev1.ContainerRestartRule{{Action: corev1.ContainerRestartRuleActionRestartAllContainers}}
	}
	if text := options["start-by"]; text != "" {
		if d, err := time.ParseDuration(text); err == nil {
			text = time.Now().Add(d).UTC().Format(time.RFC3339)
		}
		p.Annotations = map[string]string{decide.StartByAnnotation: text}
	}
}

func describeGroup(g *schedulingv1beta1.PodGroup) string {
	var parts []string
	for _, c := range g.Status.Conditions {
		parts = append(parts, fmt.Sprintf("%s=%s", c.Type, c.Status))
	}
	return "group " + g.Name + ": " + cmp.Or(strings.Join(parts, ", "), "no conditions")
}

func describeClaim(c *resourcev1.ResourceClaim) string {
	if a := c.Status.Allocation; a != nil {
		return "claim " + c.Name + " has the device " + a.Devices.Results[0].Device
	}
	return "claim " + c.Name + " has no device"
}
