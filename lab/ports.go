package lab

import (
	"context"
	"errors"
	"net"
	"strconv"
)

// portChooser finds free loopback ports. Until releaseClaims, no other lab chooses the same ones, although
// nothing listens on them yet.
//
// A claim is an abstract Unix socket that is named after the port. Like the port, it belongs to the
// network namespace, and it disappears with the process.
type portChooser struct {
	claims []net.Listener
}

// choosePort returns the preferred port, or another if that one is taken. The kernel's choice comes
// last, because any connection may get that port before the forwarder listens.
func (c *portChooser) choosePort(ctx context.Context, preferred int) (int, error) {
	for _, port := range []int{preferred, preferred + 1000, preferred + 2000, preferred + 3000} {
		// The claim comes first: a probe would disturb the lab that is about to listen on the port.
		if c.claimPort(ctx, port) && probePort(ctx, port) != 0 {
			return port, nil
		}
	}
	for range 10 {
		if port := probePort(ctx, 0); port != 0 && c.claimPort(ctx, port) {
			return port, nil
		}
	}
	return 0, errors.New("find a free port: none is available on loopback")
}

func (c *portChooser) claimPort(ctx context.Context, port int) bool {
	var lc net.ListenConfig
	ln, err := lc.Listen(ctx, "unix", "@skein-lab-port-"+strconv.Itoa(port))
	if err == nil {
		c.claims = append(c.claims, ln)
	}
	return err == nil
}

// releaseClaims gives up all claims.
func (c *portChooser) releaseClaims() {
	for _, ln := range c.claims {
		_ = ln.Close() // nobody has connected
	}
	c.claims = nil
}

// probePort listens on port for a moment and returns the port that it got, or 0 if it is taken.
func probePort(ctx context.Context, port int) int {
	var lc net.ListenConfig
	ln, err := lc.Listen(ctx, "tcp", loopbackAddress(port))
	if err != nil {
		return 0
	}
	defer func() { _ = ln.Close() }()
	return ln.Addr().(*net.TCPAddr).Port
}
