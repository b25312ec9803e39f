package workers

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
	"skein.dev/skein/link/presence"
	"skein.dev/skein/network"
)

// reportOf has the named full peers and one worker. The one that reports is alive.
func reportOf(dead member.Name, names ...member.Name) []presence.Peer {
	var out []presence.Peer
	for i, n := range names {
		p := presence.Peer{
			Name: n, ServerID: member.ServerID("server-" + n), Addresses: []netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)})}, Port: 6443,
			State: member.Alive, PodCIDRs: []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 42, byte(i), 0}), 24)},
		}
		if n == dead {
			p.State = member.Dead
		}
		out = append(out, p)
	}
	return append(out, presence.Peer{Name: "w1", ServerID: "server-w1", Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.99")}, Worker: true, State: member.Alive})
}

func TestAWorkerReadsFromAFullPeerThatFollowsALeader(t *testing.T) {
	var moves []member.ServerID
	saved := 0
	f := NewFullPeers(FullPeersConfig{
		Name: "w1", Known: []identity.PeerAddress{{Name: "a", ServerID: "server-a"}, {Name: "b", ServerID: "server-b"}},
		Feed: &network.Feed{}, Log: slog.New(slog.DiscardHandler),
		Moved: func(id member.ServerID) { moves = append(moves, id) },
		Save:  func([]identity.PeerAddress) error { saved++; return nil },
	})
	say := func(id member.ServerID, connected, following bool, report []presence.Peer) {
		f.applyChange(t.Context(), func() {
			p := f.all[id]
			p.session, p.following, p.report = nil, following, report
			if connected {
				p.session = &presence.Session{}
			}
		})
	}
	home := func(want member.ServerID, when string) {
		t.Helper()
		if f.home != want {
			t.Errorf("%s: the home is %q, want %q", when, f.home, want)
		}
	}
	home("", "before any report")
	say("server-a", true, true, reportOf("b", "a", "b"))
	home("server-a", "one reports")
	if p := member.Find(f.Peers(), "b"); p == nil || p.State != member.Dead {
		t.Errorf("what the home says of b: %+v", p)
	}
	say("server-b", true, true, reportOf("", "a", "b"))
	home("server-a", "another reports, too")
	if p := member.Find(f.Peers(), "b"); p == nil || p.State != member.Alive {
		t.Errorf("b is connected, and is taken for %+v", p)
	}
	say("server-a", true, false, reportOf("", "a", "b"))
	home("server-b", "the home has lost its leader")
	say("server-a", true, true, reportOf("", "a", "b", "c"))
	home("server-b", "the old home is well again")
	say("server-b", false, false, nil)
	home("server-a", "the home has died")
	if f.all["server-c"] == nil {
		t.Error("a new full peer is not known")
	}
	say("server-a", false, false, nil)
	home("server-a", "none answers")
	if len(f.Peers()) != 4 || len(f.config.Feed.Peers()) != 3 {
		t.Errorf("nobody answers, and the worker has forgotten the mesh: %+v", f.Peers())
	}
	if want := []member.ServerID{"server-a", "server-b", "server-a"}; !slices.Equal(moves, want) || saved == 0 {
		t.Errorf("moved to %v, want %v; saved %d times", moves, want, saved)
	}
}

func TestAClientWaitsForAFullPeerAndNotForever(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := NewFullPeers(FullPeersConfig{})
		ctx, cancel := context.WithTimeout(t.Context(), dialHomeWithin)
		defer cancel()
		began := time.Now()
		if _, _, err := f.FindHome(ctx); err == nil || time.Since(began) != dialHomeWithin {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

// serveName answers each line that it reads with name, and returns where.
func serveName(t *testing.T, name string) string {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				for lines := bufio.NewScanner(conn); lines.Scan(); {
					_, _ = fmt.Fprintln(conn, name)
				}
			}()
		}
	}()
	return l.Addr().String()
}

func TestConnectionsEndWhenTheWorkerHasAnotherHome(t *testing.T) {
	at := map[member.ServerID]string{"a": serveName(t, "a"), "b": serveName(t, "b")}
	home := make(chan member.ServerID, 2)
	f, err := OpenForwarder(t.Context(), 0, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	findHome := func(context.Context) (member.ServerID, string, error) {
		id := <-home
		return id, at[id], nil
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- f.Run(ctx, findHome) }()
	_, port, err := net.SplitHostPort(f.listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	ask := func(conn net.Conn) string {
		_, _ = fmt.Fprintln(conn, "who?")
		answer, _ := bufio.NewReader(conn).ReadString('\n') // empty where the connection has ended
		return answer
	}
	connect := func(id member.ServerID) net.Conn {
		home <- id
		conn, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", net.JoinHostPort("127.0.0.1", port))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	var conns []net.Conn
	for _, id := range []member.ServerID{"a", "b"} {
		conn := connect(id)
		if got := ask(conn); got != string(id)+"\n" {
			t.Errorf("%q answers in place of %s", got, id)
		}
		conns = append(conns, conn)
	}
	f.CloseExcept("b")
	if got := ask(conns[0]); got != "" {
		t.Errorf("a connection to the old home goes on: %q", got)
	}
	if got := ask(conns[1]); got != "b\n" {
		t.Errorf("one to the new home has ended: %q", got)
	}
	if got := ask(connect("a")); got != "" { // it was the home when that was looked up
		t.Errorf("a connection to the old home begins: %q", got)
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
