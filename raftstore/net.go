package raftstore

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
)

// raftAddress returns a server's address as raft knows it. The id is part of it,
// because raft's messages do not name their receiver: a dial must tell a peer that
// lost its data and came back as a new server at the same address from the one it
// was.
func raftAddress(id member.ServerID, addr string) raft.ServerAddress {
	return raft.ServerAddress(string(id) + "@" + addr)
}

func splitAddress(a raft.ServerAddress) (id member.ServerID, addr string, ok bool) {
	i, addr, ok := strings.Cut(string(a), "@")
	return member.ServerID(i), addr, ok
}

// raftStream carries raft's messages. It implements [raft.StreamLayer].
type raftStream struct {
	closed  <-chan struct{}
	network Network
	self    raft.ServerAddress
	members *membership
	log     *slog.Logger

	witnesses chan net.Conn // what Accept has for [witnessStream]
}

func newRaftStream(s *Store) *raftStream {
	return &raftStream{
		closed: s.closed, network: s.cfg.Raft, self: raftAddress(s.cfg.ServerID, s.cfg.Address), members: s.members, log: s.log,
		witnesses: make(chan net.Conn),
	}
}

// Accept implements [net.Listener]; it returns the connections of full peers that are members.
func (s *raftStream) Accept() (net.Conn, error) {
	for {
		c, err := s.network.Listener.Accept()
		if err != nil {
			return nil, err
		}
		switch m := admitMember(c, s.members, s.log); {
		case m == nil:
		case !m.id.IsWitness():
			return mutedConn{m, s.closed}, nil
		default:
			select {
			case s.witnesses <- mutedConn{m, s.closed}:
			case <-s.closed:
				_ = c.Close()
			}
		}
	}
}

// Close implements [net.Listener].
func (s *raftStream) Close() error { return s.network.Listener.Close() }

// Addr implements [net.Listener]; raft tells it to other peers as its address.
func (s *raftStream) Addr() net.Addr { return textAddr(s.self) }

// Dial implements [raft.StreamLayer].
func (s *raftStream) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	id, addr, ok := splitAddress(address)
	if !ok {
		return nil, fmt.Errorf("dial raft peer %q: not a raft address", address)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout) //nolint:forbidigo // raft's StreamLayer has no context
	defer cancel()
	c, err := s.network.Dial(ctx, id, addr)
	if err != nil {
		return nil, fmt.Errorf("dial raft peer %s: %w", id, err)
	}
	if c, err = verifyPeer(c, id); err != nil {
		return nil, err
	}
	return mutedConn{c, s.closed}, nil
}

// witnessStream yields the connections of witnesses that its raftStream has accepted.
type witnessStream struct{ *raftStream }

// Accept implements [net.Listener].
func (s witnessStream) Accept() (net.Conn, error) {
	select {
	case c := <-s.witnesses:
		return c, nil
	case <-s.closed:
		return nil, net.ErrClosed
	}
}

// Close implements [net.Listener]; the listener is the raftStream's to close.
func (witnessStream) Close() error { return nil }

// mutedConn writes nothing once the store is closed: what raft would send then may
// rest on a vote that was never written to disk.
type mutedConn struct {
	net.Conn

	closed <-chan struct{}
}

// Write implements [net.Conn].
func (v mutedConn) Write(b []byte) (int, error) {
	select {
	case <-v.closed:
		return 0, net.ErrClosed
	default:
		return v.Conn.Write(b)
	}
}

type textAddr string

func (textAddr) Network() string  { return "raft" }
func (a textAddr) String() string { return string(a) }

// verifyPeer returns c if its far end is id.
func verifyPeer(c net.Conn, id member.ServerID) (net.Conn, error) {
	if far, ok := c.(Identified); !ok || far.RemoteServerID() != id {
		_ = c.Close()
		return nil, fmt.Errorf("dial peer %s: a different peer answered", id)
	}
	return c, nil
}

// admitMember returns c with its far end's identity, or closes it and returns nil
// if that is no member.
func admitMember(c net.Conn, m *membership, log *slog.Logger) *memberConn {
	far, ok := c.(Identified)
	if ok && m.isAllowed(far.RemoteServerID()) {
		return &memberConn{Conn: c, id: far.RemoteServerID(), members: m}
	}
	ctx := context.Background() //nolint:forbidigo // accepting has no context
	log.WarnContext(ctx, "refused a connection from a non-member", "remote", c.RemoteAddr().String(), "identified", ok)
	_ = c.Close()
	return nil
}

// memberConn stops returning data when its far end is no longer a member.
type memberConn struct {
	net.Conn
	id      member.ServerID
	members *membership
}

// Read implements [net.Conn].
func (c *memberConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 && !c.members.isAllowed(c.id) {
		_ = c.Close()
		return 0, fmt.Errorf("peer %s is no longer a member", c.id)
	}
	return n, err
}
