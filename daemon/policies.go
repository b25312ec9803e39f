package daemon

import (
	"context"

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
	n.policies, err = policy.New(policy.Config{Kit: kit, Kernel: nft.NewFilter("")})
	return err
}
