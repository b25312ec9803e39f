package daemon

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/network"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/policy"
)

// makePolicies makes what enforces NetworkPolicies, also for pods that another network plugin
// connects: many such plugins do not.
func (n *node) makePolicies(ctx context.Context, newKits func() *kits) error {
	kit, err := newKits().makeKit(ctx, n.eventSource("policies"), "system:skein-policies")
	if err != nil {
		return err
	}
	if n.policyInformers != nil {
		kit.Informers = n.policyInformers
	}
	var kernel policy.Kernel
	if !n.datapath.NoNftables {
		kernel = nft.NewFilter("")
	}
	if n.datapath.Proxy == network.ProxyUserspace { // through a Service every client would be the machine, which may reach all
		n.unenforced = policy.NewUnenforced(kit, kernel)
		kernel = n.unenforced
	}
	n.policies, err = policy.New(policy.Config{Kit: kit, Kernel: kernel, Report: n.troubles.reporterFor("policy-rules")})
	return err
}

// isolatePod returns once the policies hold for a pod that is about to run, or why they cannot.
func (n *node) isolatePod(ctx context.Context, pod *corev1.Pod) error {
	if err := n.policies.Isolate(ctx, pod); err != nil || n.unenforced == nil {
		return err
	}
	return n.unenforced.Admit(pod)
}
