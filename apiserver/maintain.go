package apiserver

import (
	"context"

	"golang.org/x/sync/errgroup"
	rbacv1 "k8s.io/api/rbac/v1"

	"skein.dev/skein/apiserver/retry"
)

// maintainObjects keeps everything up to date that the server derives from objects
// or files, and the objects that every cluster has, until ctx ends.
func (s *Server) maintainObjects(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { // keeps the authorizer's index at the replica's roles
		return s.objects.Follow(ctx, rbacv1.GroupName, func(context.Context) error {
			s.access.RBAC.Refresh()
			return nil
		})
	})
	g.Go(func() error { return s.files.Run(ctx) })
	if s.tokens != nil {
		g.Go(func() error { return s.tokens.RecordUses(ctx, s.ClientConfig(selfUser)) })
	}
	g.Go(func() error {
		if err := retry.UntilDone(ctx, s.cfg.Log, "create the bootstrap objects", s.createFirstObjects); err != nil {
			return nil //nolint:nilerr // ctx ended
		}
		g.Go(func() error { return s.fairness.MaintainFlows(ctx) })
		g.Go(func() error { return s.system.MaintainAuthConfig(ctx) })
		g.Go(func() error { return s.system.MaintainAPIService(ctx) })
		g.Go(func() error {
			if retry.UntilDone(ctx, s.cfg.Log, "record the addresses of services", s.services.ReconcileRecords) == nil {
				close(s.milestones.addressesRecorded)
			}
			return nil
		})
		return s.system.MaintainEndpoints(ctx)
	})
	return g.Wait()
}

// createFirstObjects creates the first objects and has the authorizer see them. An old
// cluster's replica has them already: its components need not wait for a quorum.
func (s *Server) createFirstObjects(ctx context.Context) error {
	s.openToComponentsIf(s.system.HasRoles)
	_, err := s.cfg.Store.Current(ctx) // a replica that is behind must not create them again
	if err == nil {
		err = s.system.Create(ctx)
	}
	if err != nil {
		// Something that was deleted, or is new with this version, cannot be
		// made now; the cluster can do without it for as long.
		s.openToComponentsIf(s.system.HasAPIService)
		return err
	}
	s.openToComponentsIf(func() bool { return true })
	close(s.milestones.bootstrapped)
	return nil
}

// openToComponentsIf unblocks [Server.Ready] once enough says that the replica has
// the RBAC objects by which in-process clients are authorized.
func (s *Server) openToComponentsIf(enough func() bool) {
	if enough() {
		s.access.RBAC.Refresh()
		s.rbacReadyOnce.Do(func() { close(s.milestones.rbacReady) })
	}
}

// Ready returns when the authorizer knows what the components of a cluster
// may do; before that in-process clients are forbidden what they need. On a
// replica that has been of a cluster before, that is at once and without a
// quorum. An error is ctx's.
func (s *Server) Ready(ctx context.Context) error {
	select {
	case <-s.milestones.rbacReady:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
