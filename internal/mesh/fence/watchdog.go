package fence

import (
	"context"
	"errors"
	"fmt"

	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/fencing/rule"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/guard"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/link"
)

// Release has the watchdog let go of this machine's pods: nobody renews the lease of a
// worker's. Their status says before that nothing replaces them.
func Release(ctx context.Context, c datadir.Machine, client kubernetes.Interface) error {
	fenced, err := guard.AskWatchdog(ctx, c.StateDir, guard.WatchdogRequest{})
	if errors.Is(err, guard.ErrNotRunning) || err == nil && len(fenced.Pods) == 0 {
		return nil
	}
	if err != nil {
		return err
	}
	pods, err := roster.ListPods(ctx, client, c.Name)
	if err != nil {
		return err
	}
	f := NewPods(Config{StateDir: c.StateDir, Kit: component.Kit{Client: client}})
	for i := range pods {
		if _, is := fenced.Pods[string(pods[i].UID)]; is {
			if err := f.setFate(ctx, &pods[i], rule.Run); err != nil {
				return err
			}
		}
	}
	return nil
}

// SaveLeasePeers tells the watchdog which peers can renew its lease.
func (f *Pods) SaveLeasePeers(self member.ServerID, mesh link.Mesh, all []*v1alpha1.Peer) error {
	out := guard.LeasePeers{LeaseTime: f.LeaseTime, Self: self, Mesh: mesh}
	for _, one := range all {
		if one.Spec.Class == v1alpha1.Worker {
			continue
		}
		to := guard.LeasePeer{ServerID: member.ServerID(one.Spec.ServerID), Address: roster.HostPort(*one), Fingerprint: one.Spec.Fingerprint}
		if one.Name == string(f.Kit.Peer) {
			out.Peers = append([]guard.LeasePeer{to}, out.Peers...)
		} else {
			out.Peers = append(out.Peers, to)
		}
	}
	if err := out.Save(f.StateDir); err != nil {
		return fmt.Errorf("write the watchdog's peers: %w", err)
	}
	return nil
}
