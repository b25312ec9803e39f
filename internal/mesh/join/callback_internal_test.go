package join

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/preflight"
	"skein.dev/skein/network"
	"skein.dev/skein/network/nstest"
)

// told is what err says, a line for each complaint and each remedy.
func told(err error) []string {
	var out []string
	if err == nil {
		return nil
	}
	if all, ok := err.(interface{ Unwrap() []error }); ok {
		for _, one := range all.Unwrap() {
			out = append(out, told(one)...)
		}
		return out
	}
	out = append(out, err.Error())
	for _, text := range hint.Of(err) {
		out = append(out, "> "+text)
	}
	return out
}

func TestAJoinerWhoseClockIsFarOffIsToldSo(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 17, 12, 0, 0, 0, time.UTC)
	for apart, want := range map[time.Duration]string{
		0: "", 50 * time.Second: "", -50 * time.Second: "",
		time.Hour:        "the clock of this machine is 1h0m0s ahead of the cluster's",
		-2 * time.Minute: "the clock of this machine is 2m0s behind the cluster's",
	} {
		err := judgeClock(now.Add(apart-time.Second), now.Add(apart+time.Second), now)
		if got := strings.Join(told(err)[:min(1, len(told(err)))], ""); got != want {
			t.Errorf("%v: got %q, want %q", apart, got, want)
		}
	}
}

func TestWhichSideMustOpenWhatIsSaid(t *testing.T) {
	t.Parallel()
	peers := []identity.PeerAddress{{Name: "node1", Address: "10.0.2.15:6443"}, {Name: "node2", Address: "198.19.7.2:6443"}}
	want := []string{
		"node1 uses the address 10.0.2.15, which this machine also has",
		"> on node1, run `skein stop` and `skein start --address` with an address that others can reach",
		"node2 cannot be reached from here at 198.19.7.2:6443/tcp",
		"> open it in the firewall of node2, or run `skein stop` and `skein start --address` there with a reachable address",
	}
	if got := told(judgePeers(peers, []netip.Addr{netip.MustParseAddr("10.0.2.15")})); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// findFreePort returns a port that no address of the machine uses.
func findFreePort(t *testing.T) int {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", ":0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return int(portOf(l.Addr()))
}

// dropInput has the machine's firewall drop what comes to a port.
func dropInput(t *testing.T, at *nstest.NS, proto byte, port uint16) {
	t.Helper()
	at.Do(t, func() error {
		c, err := nftables.New()
		if err != nil {
			return err
		}
		table := c.AddTable(&nftables.Table{Family: nftables.TableFamilyINet, Name: "firewall"})
		chain := c.AddChain(&nftables.Chain{Name: "input", Table: table, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookInput, Priority: nftables.ChainPriorityFilter})
		c.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: []expr.Any{
			&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{proto}},
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.BigEndian.PutUint16(port)},
			&expr.Verdict{Kind: expr.VerdictDrop},
		}})
		return c.Flush()
	})
}

func TestAPeerCallsTheJoinerBackThroughItsFirewall(t *testing.T) {
	peer, joiner := nstest.New(t), nstest.New(t)
	peer.Join(t, "e0", "198.18.0.1/24", joiner, "e0", "198.18.0.2/24")
	c := newApplicant()
	var callback identity.Callback
	joiner.Do(t, func() error {
		held, taken := preflight.HoldPorts(t.Context(), c.Config)
		t.Cleanup(held.Close)
		if len(taken) > 0 {
			t.Errorf("taken in an empty namespace: %v", taken)
		}
		_, again := preflight.HoldPorts(t.Context(), c.Config)
		if len(again) != 5 {
			t.Errorf("a second peer there finds %v, want all five ports taken by this process", again)
		}
		callback = answerCalls(t.Context(), held)
		return nil
	})
	req := identity.JoinRequest{Name: "node4", Port: 6443, Addresses: []netip.Addr{netip.MustParseAddr("198.18.0.2")}, Callback: &callback}
	// One after the other: only this thread is in the namespace.
	call := func(want ...string) (stranger bool) {
		t.Helper()
		peer.Do(t, func() error {
			var closed []string
			for _, at := range []string{"10250/tcp", "6443/tcp", "6443/udp", "6444/tcp", "8472/udp"} {
				text, proto, _ := strings.Cut(at, "/")
				port, err := strconv.Atoi(text)
				if err != nil {
					return err
				}
				ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
				err = challengeJoiner(ctx, proto, netip.AddrPortFrom(req.Addresses[0], uint16(port)), *req.Callback)
				cancel()
				if err != nil {
					closed = append(closed, at)
				}
				stranger = stranger || errors.Is(err, errStranger)
			}
			if !slices.Equal(closed, want) {
				t.Errorf("closed are %q, want %q", closed, want)
			}
			return nil
		})
		return stranger
	}
	call()
	dropInput(t, joiner, 6, 10250)
	dropInput(t, joiner, 17, 6443)
	call("10250/tcp", "6443/udp")
	needed, missed := splitClosed(req, []string{"10250/tcp", "6443/tcp", "6443/udp", "8472/udp"}, false)
	if err := judgeCallback(req, needed, false); err == nil || err.Error() != "node4 cannot be reached at 198.18.0.2:10250/tcp, 198.18.0.2:6443/tcp: open them in its firewall" {
		t.Errorf("got %v", err)
	}
	if !slices.Equal(missed, []string{"6443/udp"}) {
		t.Errorf("missed is %q; want gossip's packets, and no tunnel", missed)
	}
	other := callback
	other.Secret = []byte("not the joiner's")
	req.Callback = &other
	if !call("10250/tcp", "6443/tcp", "6443/udp", "6444/tcp", "8472/udp") {
		t.Error("another machine at the joiner's address is taken for it")
	}
}

// TestNobodyIsCalledForAStranger asks for a call without a good token, and as
// one who could not be admitted.
func TestNobodyIsCalledForAStranger(t *testing.T) {
	s := newJoinServer(t)
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.9:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	called := make(chan struct{}, 10)
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			called <- struct{}{}
			_ = conn.Close()
		}
	}()
	token, err := s.Tokens.createToken(t.Context(), 1, time.Hour, tokenClass{})
	if err != nil {
		t.Fatal(err)
	}
	req := joinAs(t, "node4")
	req.Addresses, req.Callback = []netip.Addr{netip.MustParseAddr("127.0.0.9")}, &identity.Callback{Secret: []byte("x"), TCP: []int32{portOf(l.Addr())}}
	req.Port = portOf(l.Addr())
	wrong := token
	wrong.Secret = strings.Repeat("0", len(token.Secret))
	taken := req
	taken.Name = "first"
	many := req
	many.Callback = &identity.Callback{TCP: slices.Repeat([]int32{portOf(l.Addr())}, maxCalls+1)}
	for name, row := range map[string]struct {
		token identity.Token
		req   identity.JoinRequest
		code  int
	}{
		"a wrong token":         {wrong, req, http.StatusUnauthorized},
		"a name that is taken":  {token, taken, http.StatusConflict},
		"more ports than peers": {token, many, http.StatusBadRequest},
	} {
		if w := ask(t, s, row.token, row.req); w.Code != row.code {
			t.Errorf("%s: %d %s", name, w.Code, w.Body)
		}
	}
	for _, inner := range []string{
		"127.0.0.9", "::ffff:127.0.0.9", "::1", "0.0.0.0", "169.254.169.254", "fe80::1%eth0", "224.0.0.1", "255.255.255.255", "10.42.0.7", "10.96.0.1",
	} {
		outside := req
		outside.Addresses = []netip.Addr{netip.MustParseAddr(inner)}
		if w := askFrom(t, "192.0.2.7", s, token, outside); w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), "address "+inner) {
			t.Errorf("another machine wants to be called at %s: %d %s", inner, w.Code, w.Body)
		}
	}
	if len(called) > 0 {
		t.Error("somebody was called")
	}
	w := ask(t, s, token, req)
	if w.Code != http.StatusPreconditionFailed || !strings.Contains(w.Body.String(), "first reports: 127.0.0.9 belongs to a machine other than node4") {
		t.Errorf("got %d %s", w.Code, w.Body)
	}
	if len(called) != 1 {
		t.Errorf("called %d times, want once", len(called))
	}
	if known := s.joined(t); len(known) > 0 {
		t.Errorf("on record: %v", known)
	}
	if r, _, err := s.Tokens.findRecord(t.Context(), token); err != nil || len(r.Joined) > 0 {
		t.Errorf("the token is spent: %+v, %v", r, err)
	}
}

// TestAJoinThatCannotWorkStoresNothing has each side refuse.
func TestAJoinThatCannotWorkStoresNothing(t *testing.T) {
	dir := t.TempDir()
	c := newApplicant()
	c.Name, c.DataDir, c.Kubeconfig, c.APIOnly = "late", filepath.Join(dir, "data"), filepath.Join(dir, "kubeconfig.yaml"), true
	c.Addresses, c.Port, c.GuardPort = []netip.Addr{netip.MustParseAddr("127.0.0.5")}, findFreePort(t), findFreePort(t)
	s := newJoinServer(t)
	token, err := s.Tokens.createToken(t.Context(), 1, time.Hour, tokenClass{})
	if err != nil {
		t.Fatal(err)
	}
	at := serveJoins(t, s, s.ServeHTTP)
	join := func(ctx context.Context) error {
		return Join(ctx, c, Invitation{Address: at, Token: token.String()}, time.Now())
	}
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", net.JoinHostPort("127.0.0.5", strconv.Itoa(c.GuardPort)))
	if err != nil {
		t.Fatal(err)
	}
	if err := join(t.Context()); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("port %d/tcp: in use by ", c.GuardPort)) {
		t.Errorf("with a port that is taken: %v", err)
	}
	_ = l.Close()
	c.Given, c.Wanted.ClusterDomain = []string{"cluster-domain"}, "other.local"
	if err := join(t.Context()); err == nil || !strings.Contains(err.Error(), "cluster-domain other.local: the cluster has cluster.local") {
		t.Errorf("with another domain than the mesh: %v", err)
	}
	if _, err := os.Stat(c.DataDir); !os.IsNotExist(err) {
		t.Errorf("the joiner has stored something: %v", err)
	}
	if r, _, err := s.Tokens.findRecord(t.Context(), token); err != nil || len(r.Joined) > 0 || len(s.joined(t)) > 0 {
		t.Errorf("the mesh has stored something: %+v, %v", r, err)
	}
	c.Given, c.VIP = []string{"vip"}, "192.0.2.9"
	var said strings.Builder
	if err := Join(t.Context(), c, Invitation{Address: at, Token: token.String(), Say: func(line string) { said.WriteString(line) }}, time.Now()); err != nil {
		t.Errorf("once all is right: %v", err)
	}
	if !strings.Contains(said.String(), "vip 192.0.2.9 in the configuration file applies only when a cluster is created: this one has none") {
		t.Errorf("with another virtual address than the mesh it says %q", said.String())
	}
}

func TestAJoinerWithoutWireGuardIsToldBeforeItIsAdmitted(t *testing.T) {
	if _, lacks := errors.AsType[*network.ErrKernel](network.CheckWireGuard()); !lacks {
		t.Skip("it needs root, and a kernel without WireGuard; `make test-vm` has one")
	}
	mesh := newApplicant()
	mesh.Wanted.Overlay = string(network.OverlayWireGuard)
	j := &joiner{Applicant: newApplicant()}
	err := j.judgeSettings(mesh.Wanted.Encode())
	if err == nil || strings.Contains(err.Error(), "\n") || !strings.Contains(strings.Join(hint.Of(err), ""), "modprobe wireguard") {
		t.Errorf("got %v with the hints %q", err, hint.Of(err))
	}
}
