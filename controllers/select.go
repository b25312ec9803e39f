package controllers

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Selection tells which controllers run; the zero value is upstream's default.
type Selection struct {
	on, off   map[string]bool
	onlyNamed bool // the list has no "*": only controllers named in it run
}

// ErrUnknownController is the error of [Select] for a name that it does not
// know.
var ErrUnknownController = errors.New("no such controller")

// Select reads the list of --controllers as kube-controller-manager does: "*"
// stands for all controllers that are on by default, "name" switches one on,
// "-name" off; without "*" only those named run. Short names of older releases
// are understood. An empty list means "*".
func Select(list []string) (Selection, error) {
	s := Selection{on: map[string]bool{}, off: map[string]bool{}, onlyNamed: len(list) > 0 && !slices.Contains(list, "*")}
	for _, word := range list {
		name, off := strings.CutPrefix(word, "-")
		if name == "*" && !off {
			continue
		}
		full, ok := resolveControllerName(name)
		if !ok {
			return Selection{}, fmt.Errorf("%w: %q; valid names are *, %s", ErrUnknownController, name, strings.Join(Names(), ", "))
		}
		if s.on[full] || s.off[full] { // the first mention counts, as upstream
			continue
		}
		if off {
			s.off[full] = true
		} else {
			s.on[full] = true
		}
	}
	return s, nil
}

// Runs reports whether a controller, by its full name, is to run.
func (s Selection) Runs(name string) bool {
	switch {
	case s.on[name]:
		return true
	case s.off[name]:
		return false
	case s.onlyNamed: // lists from before it existed cannot name it, and their externalIPs must go on working
		return name == externalIPs && len(s.on) > 0
	default:
		return !slices.Contains(offByDefault(), name)
	}
}

// LoadBalancers names the controller that gives Services addresses of the mesh's own.
const LoadBalancers = "service-lb-controller"

// externalIPs names the controller without which externalIPs do not get a machine's ports 80 and 443.
const externalIPs = "external-ip-controller"

// DisableUnlessNamed takes a controller out of those that "*" stands for. s comes from [Select].
func (s Selection) DisableUnlessNamed(name string) { s.off[name] = !s.on[name] }

// None reports whether no controller is to run at all.
func (s Selection) None() bool { return !slices.ContainsFunc(Names(), s.Runs) }

// The controller of nodes, and the name of its half that deletes pods.
const nodeLifecycle, taintEviction = "node-lifecycle-controller", "taint-eviction-controller"

// Notes says where the selection does not have the effect that it has upstream.
func (s Selection) Notes() (notes []string) {
	for _, name := range Names() {
		if why, ok := listWorkless()[name]; ok && (s.on[name] || s.off[name]) {
			notes = append(notes, fmt.Sprintf("listing %s has no effect: %s", name, why))
		}
	}
	switch {
	case s.Runs(taintEviction) && !s.Runs(nodeLifecycle):
		notes = append(notes, taintEviction+" does not run: it is part of "+nodeLifecycle)
	case !s.Runs(taintEviction) && s.Runs(nodeLifecycle):
		notes = append(notes, "without "+taintEviction+" the pods of a lost machine are not replaced, including those of StatefulSets")
	}
	return notes
}

// listWorkless returns upstream's controllers that have no work in a mesh, each with the reason.
func listWorkless() map[string]string {
	return map[string]string{
		"ttl-controller":                              "it tells kubelets how long to cache Secrets and ConfigMaps, but Skein's kubelets watch them",
		"node-ipam-controller":                        "a peer always gets its pod CIDR when it joins, and no other node gets one",
		"storageversion-garbage-collector-controller": "the API that it cleans up, internal.apiserver.k8s.io, is not served",
		"resourcepoolstatusrequest-controller":        "its API is alpha and not served",
		"selinux-warning-controller":                  "no volume is mounted with an SELinux label, so none can conflict",
	}
}

// Names returns all names that [Select] knows: upstream's and our own. Some controllers
// have no work in a mesh; their names are accepted, see [Selection.Notes].
func Names() []string {
	out := make([]string, 0, len(controllerNames()))
	for _, a := range controllerNames() {
		out = append(out, a[0])
	}
	slices.Sort(out)
	return out
}

func resolveControllerName(name string) (string, bool) {
	for _, a := range controllerNames() {
		if slices.Contains(a, name) {
			return a[0], true
		}
	}
	return "", false
}

func offByDefault() []string {
	return []string{"bootstrap-signer-controller", "token-cleaner-controller", "selinux-warning-controller"}
}

// controllerNames returns upstream's names, each followed by its older ones.
func controllerNames() [][]string {
	return [][]string{
		{"serviceaccount-token-controller", "serviceaccount-token"},
		{"endpoints-controller", "endpoint"},
		{"endpointslice-controller", "endpointslice"},
		{"endpointslice-mirroring-controller", "endpointslicemirroring"},
		{"replicationcontroller-controller", "replicationcontroller"},
		{"pod-garbage-collector-controller", "podgc"},
		{"resourcequota-controller", "resourcequota"},
		{"namespace-controller", "namespace"},
		{"serviceaccount-controller", "serviceaccount"},
		{"garbage-collector-controller", "garbagecollector"},
		{"daemonset-controller", "daemonset"},
		{"job-controller", "job"},
		{"deployment-controller", "deployment"},
		{"replicaset-controller", "replicaset"},
		{"horizontal-pod-autoscaler-controller", "horizontalpodautoscaling"},
		{"disruption-controller", "disruption"},
		{"statefulset-controller", "statefulset"},
		{"cronjob-controller", "cronjob"},
		{"certificatesigningrequest-signing-controller", "csrsigning"},
		{"certificatesigningrequest-approving-controller", "csrapproving"},
		{"certificatesigningrequest-cleaner-controller", "csrcleaner"},
		{"podcertificaterequest-cleaner-controller"},
		{"ttl-controller", "ttl"},
		{"bootstrap-signer-controller", "bootstrapsigner"},
		{"token-cleaner-controller", "tokencleaner"},
		{"node-ipam-controller", "nodeipam"},
		{"node-lifecycle-controller", "nodelifecycle"},
		{"taint-eviction-controller"},
		{"device-taint-eviction-controller"},
		{"persistentvolume-binder-controller", "persistentvolume-binder"},
		{"persistentvolume-attach-detach-controller", "attachdetach"},
		{"persistentvolume-expander-controller", "persistentvolume-expander"},
		{"clusterrole-aggregation-controller", "clusterrole-aggregation"},
		{"persistentvolumeclaim-protection-controller", "pvc-protection"},
		{"persistentvolume-protection-controller", "pv-protection"},
		{"podgroup-protection-controller"},
		{"ttl-after-finished-controller", "ttl-after-finished"},
		{"root-ca-certificate-publisher-controller", "root-ca-cert-publisher"},
		{"kube-apiserver-serving-clustertrustbundle-publisher-controller"},
		{"ephemeral-volume-controller", "ephemeral-volume"},
		{"storageversion-garbage-collector-controller", "storage-version-gc"},
		{"resourceclaim-controller", "resource-claim-controller"},
		{"resourcepoolstatusrequest-controller"},
		{"legacy-serviceaccount-token-cleaner-controller", "legacy-service-account-token-cleaner"},
		{"validatingadmissionpolicy-status-controller"},
		{"volumeattributesclass-protection-controller"},
		{"networkpolicy-selector-controller"},  // ours alone
		{"ingress-status-controller"},          // likewise
		{externalIPs},                          // likewise
		{"service-lb-controller", "service"},   // upstream: the cloud's
		{"vertical-pod-autoscaler-controller"}, // upstream: programs of their own
		{"cluster-autoscaler-controller"},      // likewise
		{"service-cidr-controller"},
		{"storage-version-migrator-controller", "svm"},
		{"selinux-warning-controller"},
	}
}
