package link_test

import (
	"net"
	"testing"
	"time"

	"skein.dev/skein/link"
)

// limit serves connections under c: dial opens one and returns its two ends.
func limit(t *testing.T, c *link.Clients) (dial func() (client, server net.Conn)) {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	bounded := c.Limit(l)
	return func() (net.Conn, net.Conn) {
		t.Helper()
		far, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = far.Close() })
		near, err := bounded.Accept()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = near.Close() })
		return far, near
	}
}

// closed says whether the other end has hung up.
func closed(t *testing.T, c net.Conn) bool {
	t.Helper()
	if err := c.SetReadDeadline(time.Now().Add(200 * time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	_, err := c.Read(make([]byte, 1))
	netErr, ok := err.(net.Error) //nolint:errorlint // as net returns it
	return !ok || !netErr.Timeout()
}

func TestStrangersGiveWayToWhoComesAndKnownClientsToNobody(t *testing.T) {
	c := link.NewClients(2, 100)
	dial := limit(t, c)
	known, _ := dial()
	c.Know(known.LocalAddr().String(), "admin")
	c.Know(known.LocalAddr().String(), "admin") // at each request
	first, _ := dial()
	second, _ := dial()
	third, _ := dial()
	for name, row := range map[string]struct {
		conn net.Conn
		gone bool
	}{"the known client": {known, false}, "the first stranger": {first, true}, "the second": {second, false}, "the third": {third, false}} {
		if got := closed(t, row.conn); got != row.gone {
			t.Errorf("%s: hung up on: %t, want %t", name, got, row.gone)
		}
	}
}

func TestWhoHoldsAllConnectionsKeepsNobodyOut(t *testing.T) {
	dial := limit(t, link.NewClients(2, 2)) // as for visitors of whom none is ever known
	first, _ := dial()
	second, _ := dial()
	third, _ := dial()
	if !closed(t, first) || closed(t, second) || closed(t, third) {
		t.Error("a new client does not push out the oldest one")
	}
}

func TestAUserIsAStrangerBeyondItsConnections(t *testing.T) {
	c := link.NewClients(1, 20) // ten known connections a user
	dial := limit(t, c)
	know := func() (client, server net.Conn) {
		client, server = dial()
		c.Know(client.LocalAddr().String(), "pod")
		return client, server
	}
	first, end := know()
	for range 9 {
		know()
	}
	more, _ := know()
	if dial(); !closed(t, more) {
		t.Error("a user's token lifts the bound on its connections")
	}
	if closed(t, first) {
		t.Error("a known client is hung up on")
	}
	_ = end.Close()
	next, _ := know() // in the place that the first has left
	if dial(); closed(t, next) {
		t.Error("a connection that ended still counts")
	}
}

func TestAUserWithoutABoundIsAlwaysKnown(t *testing.T) {
	c := link.NewClients(1, 8)
	dial := limit(t, c)
	var all []net.Conn
	for range 6 {
		one, _ := dial()
		c.Know(one.LocalAddr().String(), "")
		all = append(all, one)
	}
	for i, one := range all {
		if closed(t, one) {
			t.Errorf("connection %d is hung up on", i+1)
		}
	}
}

func TestClientsLeaveFilesForOthers(t *testing.T) {
	c := link.NewClients(100, 2)
	dial := limit(t, c)
	_, near := dial()
	dial()
	// The third is hung up on; the fourth finds the place that the first leaves.
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	third, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer third.Close()
	served := make(chan net.Conn)
	go func() {
		conn, err := c.Limit(l).Accept()
		if err != nil {
			t.Error(err)
		}
		served <- conn
	}()
	if !closed(t, third) {
		t.Error("a third client is served")
	}
	_ = near.Close()
	_ = near.Close() // counts once
	fourth, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer fourth.Close()
	if conn := <-served; conn.RemoteAddr().String() != fourth.LocalAddr().String() {
		t.Errorf("served is %s", conn.RemoteAddr())
	}
}
