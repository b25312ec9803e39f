package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"skein.dev/skein/api/hint"
)

// Leave takes a peer out of the mesh in order, then out of the lab with all
// that it had. It must run, for the others learn from itself that it goes, unless it is
// no member of the mesh any more.
func (l *Lab) Leave(ctx context.Context, name string) error {
	return l.withPeer(ctx, name, func(s *state, p *Peer) error {
		if len(s.Peers) == 1 {
			return hint.Add(fmt.Errorf("peer %s: it is the last peer in the lab", name), "`skein lab down` removes the whole lab")
		}
		if p.Made && !l.cfg.HasLeft(p.Dir) {
			if !l.acceptsConns(ctx, *p) {
				return hint.Add(fmt.Errorf("peer %s: %w", name, ErrStopped), fmt.Sprintf("`skein lab start %s` first", name))
			}
			if _, err := l.runToEnd(ctx, *p, l.cfg.Commands.Leave(*p)); err != nil {
				return err
			}
		}
		if err := l.removePeer(ctx, *p); err != nil {
			return err
		}
		s.Peers = slices.DeleteFunc(s.Peers, func(q Peer) bool { return q.Name == name })
		if err := l.writeState(s); err != nil {
			return err
		}
		return l.ensureForwarder(ctx, s)
	})
}

// removePeer removes a peer's processes, cgroups, link, namespace and directories.
func (l *Lab) removePeer(ctx context.Context, p Peer) error {
	if err := killAll(ctx, p.Cgroup); err != nil {
		return err
	}
	if err := errors.Join(removeCgroup(ctx, p.Cgroup), removeLink(l.cfg.Dir, p), unpinNamespace(namespacePath(l.cfg.Dir, p.Name))); err != nil {
		return err
	}
	for _, path := range []string{p.Dir, p.StateDir(), p.PluginDir(), p.ConfigFile()} {
		if err := os.RemoveAll(path); err != nil {
			return fmt.Errorf("clear directory: %w", err)
		}
	}
	return nil
}
