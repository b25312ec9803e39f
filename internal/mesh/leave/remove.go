package leave

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/component-helpers/storage/volume"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/noproxy"
)

// removeWithin bounds how long the mesh may take to let a peer go: that of one that
// lives ends its pods first, as the machine itself would.
const removeWithin = 2 * time.Minute

// Remove takes a peer out of the mesh that cannot do so itself, through the peer
// that cfg speaks to: its vote, its Node and its pods go, then its record. Only
// with force is it done to a machine that lives. say tells what becomes of the
// pods, before anything is changed, and each step. If the process ends in the middle, the
// mesh undoes or completes what was begun.
func Remove(ctx context.Context, cfg *rest.Config, name string, force bool, say func(string)) error {
	m, err := roster.AskMesh(ctx, cfg)
	if err != nil {
		return err
	}
	if m.Answered == name {
		return hint.Add(fmt.Errorf("%s is the peer that you are connected to", name), "`skein leave` on that machine removes it gracefully")
	}
	if err := m.CheckQuorum(); err != nil {
		return err
	}
	if err := checkNoUpgrade(m); err != nil {
		return err
	}
	if i := slices.IndexFunc(m.Witnesses, func(p status.Peer) bool { return p.Name == name }); i >= 0 {
		return removeWitness(ctx, cfg, m, m.Witnesses[i], say)
	}
	l, err := newLeaving([]*rest.Config{cfg}, name, false)
	if err != nil {
		return err
	}
	l.ignoreBudgets, l.say, l.keep = true, say, l.keepOnPeer
	if err := l.findHelpers(ctx, cfg); err != nil {
		return err
	}
	state := "not seen by any peer"
	if i := slices.IndexFunc(m.Peers, func(p status.Peer) bool { return p.Name == name }); i >= 0 {
		p := m.Peers[i]
		lost := p.Health == string(member.Dead) || p.Health == string(member.Left)
		if !lost && !force {
			return refuseLive(p)
		}
		l.kubeletRuns = isAnswering(p)
		state = fmt.Sprintf("%s for %s", p.Health, time.Since(p.Since).Round(time.Second))
	}
	say(fmt.Sprintf("removing %s (%s)", name, state))
	if !l.kubeletRuns {
		say("make sure that the machine is off: if it is only unreachable, its pods will run twice")
	}
	ctx, cancel := context.WithTimeout(ctx, removeWithin)
	defer cancel()
	if err := l.runLeave(ctx); err != nil {
		return err
	}
	say(name + " is removed; if the machine comes back, it will notice and stop its pods. Use `skein token create` to add a replacement")
	return nil
}

func refuseLive(p status.Peer) error {
	if p.Health == string(member.Suspect) {
		return hint.Add(fmt.Errorf("%s was reachable a moment ago", p.Name), "try again in a few seconds, when the cluster knows whether it is dead")
	}
	return hint.Add(
		fmt.Errorf("%s is not dead but %s: its pods are running", p.Name, p.Health),
		"`skein leave` on that machine removes it gracefully; --force removes it from here",
	)
}

// findHelpers has the other peers on record help too, with the rights of cfg. It fails if
// nothing of the peer that goes is on record: a removal that was cut off may have left
// its Node alone.
func (l *leaving) findHelpers(ctx context.Context, cfg *rest.Config) error {
	all, err := l.peers.List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list peers: %w", err)
	}
	known := false
	for _, p := range all.Items {
		if known = known || p.Name == l.name; p.Name != l.name && p.Spec.Class != v1alpha1.Worker && len(p.Spec.Addresses) > 0 {
			l.addHelper(noproxy.ForPeer(cfg, roster.HostPort(p)))
		}
	}
	if !known {
		_, err = l.client.CoreV1().Nodes().Get(ctx, l.name, metav1.GetOptions{})
	}
	if apierrors.IsNotFound(err) {
		return hint.Add(fmt.Errorf("the cluster has no peer %s", l.name), "`skein status` lists all peers")
	}
	if err != nil {
		return fmt.Errorf("look for peer %s: %w", l.name, err)
	}
	return nil
}

// tellFate says what becomes of the pods of the machine.
func (l *leaving) tellFate(ctx context.Context) error {
	pods, err := roster.ListPods(ctx, l.client, l.name)
	if err != nil {
		return err
	}
	bound, err := l.findBoundClaims(ctx)
	if err != nil {
		return err
	}
	if fate := describeFate(pods, bound); fate != "" {
		l.say(fate)
	}
	return nil
}

// findBoundClaims returns the claims whose volumes no other node can use.
func (l *leaving) findBoundClaims(ctx context.Context) (map[types.NamespacedName]bool, error) {
	nodes, err := l.client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list nodes: %w", err)
	}
	volumes, err := l.client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list volumes: %w", err)
	}
	bound := map[types.NamespacedName]bool{}
	for _, pv := range volumes.Items {
		usable := func(n corev1.Node) bool { return n.Name != l.name && volume.CheckNodeAffinity(&pv, n.Labels) == nil }
		if claim := pv.Spec.ClaimRef; claim != nil && !slices.ContainsFunc(nodes.Items, usable) {
			bound[types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}] = true
		}
	}
	return bound, nil
}

// describeFate says what becomes of the pods of a machine that goes, "" if it has none.
// The volumes of the bound claims are on its disk.
func describeFate(pods []corev1.Pod, bound map[types.NamespacedName]bool) string {
	moved, waiting, lost := 0, []string{}, []string{}
	for _, pod := range pods {
		isBound := func(v corev1.Volume) bool {
			claim := v.PersistentVolumeClaim
			return claim != nil && bound[types.NamespacedName{Namespace: pod.Namespace, Name: claim.ClaimName}]
		}
		switch {
		case staysToTheEnd(&pod) || pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed:
		case isLostWithNode(&pod):
			lost = append(lost, pod.Namespace+"/"+pod.Name)
		case slices.ContainsFunc(pod.Spec.Volumes, isBound):
			waiting = append(waiting, pod.Namespace+"/"+pod.Name)
		default:
			moved++
		}
	}
	var parts []string
	if moved > 0 {
		parts = append(parts, fmt.Sprintf("pods that will restart on other machines, without their local data: %d", moved))
	}
	if len(waiting) > 0 {
		parts = append(parts, "pods that will stay Pending, because their volumes are on its disk: "+strings.Join(waiting, ", ")+" (deleting the claim and the pod discards the data)")
	}
	if len(lost) > 0 {
		parts = append(parts, "pods that will be lost, because no workload recreates them: "+strings.Join(lost, ", "))
	}
	return strings.Join(parts, "; ")
}

// removeWitness takes w, the witness of m, out of the mesh, and waits until it has no vote.
func removeWitness(ctx context.Context, cfg *rest.Config, m *status.Mesh, w status.Peer, say func(string)) error {
	voters := slices.DeleteFunc(slices.Clone(m.Peers), func(p status.Peer) bool { return !p.Votes() })
	if silent := slices.DeleteFunc(slices.Clone(voters), func(p status.Peer) bool { return p.Answers }); 2*len(silent) >= len(voters) && w.Votes() {
		return hint.Add(fmt.Errorf("%s is needed: %d of the %d other voters do not answer", w.Name, len(silent), len(voters)),
			"start the voters that do not answer, or `skein remove` them first")
	}
	client, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		return fmt.Errorf("create client: %w", err)
	}
	say("removing the witness " + w.Name)
	if err := client.Discovery().RESTClient().Delete().AbsPath(identity.WitnessPath).Param("id", w.ServerID).Do(ctx).Error(); err != nil {
		return fmt.Errorf("remove witness %s: %w", w.Name, err)
	}
	ctx, cancel := context.WithTimeout(ctx, removeWithin)
	defer cancel()
	for {
		now, err := roster.MeshStatus(ctx, client)
		if err == nil && !slices.ContainsFunc(now.Witnesses, func(p status.Peer) bool { return p.ServerID == w.ServerID }) {
			say(w.Name + " is removed; " + now.Outlook + ". Use `skein token create --witness` to add a replacement")
			return nil
		}
		if err := sleep.For(ctx, helpPause); err != nil {
			return hint.Add(fmt.Errorf("wait until %s has no vote: %w", w.Name, err), "the cluster removes its vote automatically when the other voters answer")
		}
	}
}

// Departure is a machine's wish to leave that another peer carries out.
type Departure struct {
	Name        string
	KubeletRuns bool         // it can end its pods in order
	Force       bool         // PodDisruptionBudgets are not asked
	Say         func(string) // is told each step
}

// Run takes the machine out of the mesh through the peer that cfg leads to. If ctx ends before the
// point of no return, what was done is undone.
func (d Departure) Run(ctx context.Context, cfg *rest.Config) error {
	l, err := newLeaving([]*rest.Config{cfg}, d.Name, d.KubeletRuns)
	if err != nil {
		return err
	}
	l.ignoreBudgets, l.say, l.keep = d.Force, d.Say, l.keepOnPeer
	return l.runLeave(ctx)
}
