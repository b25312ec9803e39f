package daemon

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/network"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/policy"
)

// podPolicies applies NetworkPolicies to the pods of a node.
type podPolicies struct {
	*policy.Enforcer

	unenforced *policy.Unenforced // nil: policies hold
}

// newPodPolicies makes what enforces NetworkPolicies, also for pods that another network plugin
// connects: many such plugins do not.
func newPodPolicies(ctx context.Context, n nodeConfig, datapath network.Datapath) (podPolicies, error) {
	kit, err := n.newKits().makeKit(ctx, n.eventSource("policies"), "system:skein-policies")
	if err != nil {
		return podPolicies{}, err
	}
	if n.policyInformers != nil {
		kit.Informers = n.policyInformers
	}
	var kernel policy.Kernel
	var unenforced *policy.Unenforced
	if !datapath.NoNftables {
		kernel = nft.NewFilter("")
	}
	if datapath.Proxy == network.ProxyUserspace { // through a Service every client would be the machine, which may reach all
		unenforced = policy.NewUnenforced(kit, kernel)
		kernel = unenforced
	}
	enforcer, err := policy.New(policy.Config{Kit: kit, Kernel: kernel, Report: n.troubles.reporterFor("policy-rules")})
	return podPolicies{Enforcer: enforcer, unenforced: unenforced}, err
}

// isolatePod returns once the policies hold for a pod that is about to run, or why they cannot.
func (p podPolicies) isolatePod(ctx context.Context, pod *corev1.Pod) error {
	if err := p.Isolate(ctx, pod); err != nil || p.unenforced == nil {
		return err
	}
	return p.unenforced.Admit(pod)
}
