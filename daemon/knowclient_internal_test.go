package daemon

import (
	"errors"
	"net"
	"os"
	"testing"
	"time"

	"k8s.io/apiserver/pkg/authentication/user"

	"skein.dev/skein/link"
)

func TestOnlyAdministratorsKeepConnectionsWithoutABound(t *testing.T) {
	for group, kept := range map[string]bool{user.SystemPrivilegedGroup: true, user.AllAuthenticated: false} {
		clients := link.NewClients(1, 4) // two known connections a user
		l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		bounded := clients.Limit(l)
		connect := func() net.Conn {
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
			return far
		}
		var last net.Conn
		for range 3 {
			last = connect()
			knowClients(clients)(last.LocalAddr().String(), &user.DefaultInfo{Name: "u", Groups: []string{group}})
		}
		connect() // takes the place of a stranger
		_ = last.SetReadDeadline(time.Now().Add(200 * time.Millisecond))
		_, err = last.Read(make([]byte, 1))
		if open := errors.Is(err, os.ErrDeadlineExceeded); open != kept {
			t.Errorf("the third connection of one in %s is open: %t, want %t", group, open, kept)
		}
	}
}
