//go:build linux

package vm

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"skein.dev/skein/api/osthread"
)

// Gateway is the test's own address in a [Network], and the guests' default route. It forwards nothing.
const Gateway = "10.77.0.254"

// Network is a switch for guests, in a network namespace that lives as long as its test.
type Network struct {
	namespace string
	machines  int
	epoch     time.Time // when the guests' shared clock agreed with this machine's
}

// NewNetwork makes a network without guests.
func NewNetwork(tb testing.TB) *Network {
	tb.Helper()
	n := &Network{namespace: "skein-vm-" + rand.Text()[:8], epoch: time.Now()}
	Shell(tb, `ip netns add $1; ip -n $1 link set lo up; ip -n $1 link add lan up address 52:54:00:77:00:fe type bridge
		ip -n $1 addr add $2/24 dev lan`, n.namespace, Gateway)
	tb.Cleanup(func() { Shell(tb, "ip netns del $1", n.namespace) })
	return n
}

// Command returns a command that runs on this machine, within the network.
func (n *Network) Command(ctx context.Context, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "nsenter", slices.Concat([]string{"--net=/run/netns/" + n.namespace}, args)...)
}

// Listen opens a TCP port at the [Gateway] until the test ends.
func (n *Network) Listen(tb testing.TB, port int) net.Listener {
	tb.Helper()
	var l net.Listener
	err := osthread.Do(func() error {
		handle, err := netns.GetFromName(n.namespace)
		if err != nil {
			return err
		}
		defer handle.Close()
		if err := netns.Set(handle); err != nil {
			return err
		}
		l, err = new(net.ListenConfig).Listen(tb.Context(), "tcp", fmt.Sprintf("%s:%d", Gateway, port))
		return err
	})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = l.Close() })
	return l
}
