package containerd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// IsAnotherInstalled reports whether the machine has a containerd of its own, such as Docker's.
// /run/containerd is then that one's, whether or not it runs at the moment.
func IsAnotherInstalled() bool {
	for _, dir := range []string{"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin"} {
		if _, err := os.Stat(filepath.Join(dir, Program)); err == nil {
			return true
		}
	}
	for _, dir := range []string{"/etc", "/usr/local/lib", "/usr/lib", "/lib"} {
		if st, err := os.Stat(dir + "/systemd/system/containerd.service"); err == nil && st.Mode().IsRegular() { // a masked unit is /dev/null
			return true
		}
	}
	return false
}

// linkSocket gives the socket its second name once containerd listens on it. It never takes
// the name from a program that listens there, or that is installed and may want to.
func linkSocket(ctx context.Context, socket, link string, anotherInstalled bool) {
	if errors.Is(dial(ctx, link), syscall.ECONNREFUSED) {
		_ = os.Remove(link) // of an earlier start; if it stays, the link below fails
	}
	if anotherInstalled {
		return
	}
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for dial(ctx, socket) != nil {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
	if err := os.Link(socket, link); err != nil {
		fmt.Fprintln(os.Stderr, "node agents will not find containerd's socket:", err)
	}
}

func dial(ctx context.Context, socket string) error {
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", socket)
	if err != nil {
		return err
	}
	return conn.Close()
}
