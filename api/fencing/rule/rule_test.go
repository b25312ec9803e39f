package rule_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/fencing/rule"
)

func ownedBy(kind string, annotation rule.Fate) *corev1.Pod {
	p := &corev1.Pod{}
	if kind != "" {
		p.OwnerReferences = []metav1.OwnerReference{{Kind: kind, Name: "x", Controller: new(true)}}
	}
	if annotation != "" {
		p.Annotations = map[string]string{rule.Annotation: string(annotation)}
	}
	return p
}

func volumeFor(mode corev1.PersistentVolumeAccessMode, node string) *corev1.PersistentVolume {
	v := &corev1.PersistentVolume{Spec: corev1.PersistentVolumeSpec{AccessModes: []corev1.PersistentVolumeAccessMode{mode}}}
	if node != "" {
		v.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
			MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{node}}},
		}}}}
	}
	return v
}

func TestTheFateOfAPodWhoseMachineIsLost(t *testing.T) {
	others := []*corev1.Node{{ObjectMeta: metav1.ObjectMeta{Name: "b", Labels: map[string]string{corev1.LabelHostname: "b"}}}}
	network, shared := volumeFor(corev1.ReadWriteOnce, ""), volumeFor(corev1.ReadWriteMany, "")
	local, iscsi := volumeFor(corev1.ReadWriteOnce, "a"), volumeFor(corev1.ReadWriteOnce, "")
	iscsi.Spec.ISCSI = &corev1.ISCSIPersistentVolumeSource{}
	ofDriver := func(driver, fsType string, mode corev1.PersistentVolumeAccessMode) []*corev1.PersistentVolume {
		v := volumeFor(mode, "")
		v.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: driver, FSType: fsType}
		return []*corev1.PersistentVolume{v}
	}
	inline := ownedBy("StatefulSet", "")
	inline.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{FC: &corev1.FCVolumeSource{}}}}
	for _, row := range []struct {
		rule    string
		pod     *corev1.Pod
		volumes []*corev1.PersistentVolume
		voters  int // 0: 3
		off     bool
		want    rule.Fate
	}{
		{rule: "a StatefulSet's pod", pod: ownedBy("StatefulSet", ""), want: rule.Stop},
		{rule: "its volume follows it", pod: ownedBy("StatefulSet", ""), volumes: []*corev1.PersistentVolume{network}, want: rule.Stop},
		{rule: "its volume lies on its machine", pod: ownedBy("StatefulSet", ""), volumes: []*corev1.PersistentVolume{network, local}, want: rule.Run},
		{rule: "nobody can take its disk from the machine", pod: ownedBy("StatefulSet", ""), volumes: []*corev1.PersistentVolume{iscsi}, want: rule.Run},
		{rule: "... nor one without a claim", pod: inline, want: rule.Run},
		{rule: "... nor that of a driver without attachments", pod: ownedBy("StatefulSet", ""), volumes: ofDriver("plain", "", corev1.ReadWriteOnce), want: rule.Run},
		{rule: "... unless it is a network file system", pod: ownedBy("StatefulSet", ""), volumes: ofDriver("plain", "nfs", corev1.ReadWriteOnce), want: rule.Stop},
		{rule: "... or for all nodes", pod: ownedBy("StatefulSet", ""), volumes: ofDriver("plain", "", corev1.ReadWriteMany), want: rule.Stop},
		{rule: "a driver can take its disk from the machine", pod: ownedBy("StatefulSet", ""), volumes: ofDriver("cloud", "ext4", corev1.ReadWriteOnce), want: rule.Stop},
		{rule: "... and the user knows better", pod: ownedBy("StatefulSet", rule.Stop), volumes: []*corev1.PersistentVolume{local}, want: rule.Stop},
		{rule: "the user wants it to run on", pod: ownedBy("StatefulSet", rule.Run), want: rule.Run},
		{rule: "a Deployment's pod", pod: ownedBy("ReplicaSet", ""), want: rule.Evict},
		{rule: "... with a volume that one node may have", pod: ownedBy("ReplicaSet", ""), volumes: []*corev1.PersistentVolume{shared, network}, want: rule.Stop},
		{rule: "... that one pod may have", pod: ownedBy("ReplicaSet", ""), volumes: []*corev1.PersistentVolume{volumeFor(corev1.ReadWriteOncePod, "")}, want: rule.Stop},
		{rule: "... that all may have", pod: ownedBy("ReplicaSet", ""), volumes: []*corev1.PersistentVolume{shared}, want: rule.Evict},
		{rule: "... of its own machine", pod: ownedBy("ReplicaSet", ""), volumes: []*corev1.PersistentVolume{local}, want: rule.Run},
		{rule: "... of any pod", pod: ownedBy("", rule.Run), want: rule.Run},
		{rule: "nobody would make it anew", pod: ownedBy("", rule.Stop), volumes: []*corev1.PersistentVolume{network}, want: rule.Evict},
		{rule: "a DaemonSet's pod is its node's", pod: ownedBy("DaemonSet", ""), volumes: []*corev1.PersistentVolume{network}, want: rule.Evict},
		{rule: "one voter", pod: ownedBy("StatefulSet", ""), voters: 1, want: rule.Run},
		{rule: "one voter, and a Deployment", pod: ownedBy("ReplicaSet", ""), volumes: []*corev1.PersistentVolume{network}, voters: 1, want: rule.Evict},
		{rule: "one voter, and the user wants it", pod: ownedBy("ReplicaSet", rule.Stop), voters: 1, want: rule.Stop},
		{rule: "off", pod: ownedBy("StatefulSet", rule.Stop), off: true, want: rule.Run},
		{rule: "off, and a Deployment", pod: ownedBy("ReplicaSet", rule.Stop), off: true, want: rule.Evict},
		{rule: "a word that means nothing", pod: ownedBy("StatefulSet", "maybe"), want: rule.Stop},
	} {
		f := rule.Facts{Volumes: row.volumes, Unattached: map[string]bool{"plain": true}, Others: others, Voters: 3, Off: row.off}
		if row.voters != 0 {
			f.Voters = row.voters
		}
		if got := rule.Decide(row.pod, f); got != row.want {
			t.Errorf("%s: got %q, want %q", row.rule, got, row.want)
		}
	}
}

func TestTheControllerGoesByTheRecord(t *testing.T) {
	started, now := ownedBy("StatefulSet", ""), metav1.Now()
	started.Status.StartTime = &now
	recorded := func(kind string, status corev1.ConditionStatus) *corev1.Pod {
		p := ownedBy(kind, "")
		p.Status.StartTime = &now
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}, {Type: rule.Condition, Status: status}}
		return p
	}
	for _, row := range []struct {
		rule string
		pod  *corev1.Pod
		want rule.Fate
	}{
		{"it ends on its machine", recorded("ReplicaSet", corev1.ConditionTrue), rule.Stop},
		{"it runs on", recorded("StatefulSet", corev1.ConditionFalse), rule.Run},
		{"it was bound and never ran", ownedBy("StatefulSet", ""), rule.Stop},
		{"it runs under a kubelet that writes no record", started, rule.Run},
		{"it may run twice", ownedBy("ReplicaSet", ""), rule.Evict},
	} {
		if got := rule.OnRecord(row.pod); got != row.want {
			t.Errorf("%s: got %q, want %q", row.rule, got, row.want)
		}
	}
}
