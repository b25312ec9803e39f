package podprobe

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"skein.dev/skein/api/osthread"
	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/ns"
)

// pods are the two network namespaces of a round. Only descriptors of this process hold them, so
// if it is killed the kernel removes them with their links and routes.
type pods struct {
	client string // the path of the namespace that asks
	owners []cni.Owner
	fds    []int
}

// openPods connects the pods that a plan has addresses for.
func openPods(pl plan) (*pods, error) {
	p := &pods{}
	var err error
	if len(pl.client) > 0 {
		p.client, err = p.attachPod("probe-client", pl.client)
	}
	if err == nil && len(pl.server) > 0 {
		err = p.startServer(pl.server)
	}
	if err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

// attachPod makes a namespace, connects it like a pod and returns its path.
func (p *pods) attachPod(name string, addrs []netip.Addr) (string, error) {
	var path string
	err := osthread.Do(func() error {
		handle, err := netns.New()
		if err != nil {
			return err
		}
		p.fds, path = append(p.fds, int(handle)), fmt.Sprintf("/proc/self/fd/%d", int(handle))
		return netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "lo"}})
	})
	if err != nil {
		return "", fmt.Errorf("create network namespace: %w", err)
	}
	owner := cni.Owner{Container: name, Interface: "eth0"}
	p.owners = append(p.owners, owner)
	return path, cni.Attach(owner, path, addrs)
}

// startServer makes the pod that listens. It accepts nothing: the kernel completes the handshakes.
func (p *pods) startServer(addrs []netip.Addr) error {
	path, err := p.attachPod("probe-server", addrs)
	if err != nil {
		return err
	}
	return ns.Do(path, func() error {
		for _, a := range addrs {
			fd, err := unix.Socket(cni.FamilyOf(a), unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
			if err != nil {
				return fmt.Errorf("open socket: %w", err)
			}
			p.fds = append(p.fds, fd)
			// A new IPv6 address takes a moment before it can be bound without this.
			err = unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_FREEBIND, 1)
			if err := errors.Join(err, unix.Bind(fd, makeSockaddr(netip.AddrPortFrom(a, serverPort))), unix.Listen(fd, 4*tries)); err != nil {
				return fmt.Errorf("listen at %s: %w", a, err)
			}
		}
		return nil
	})
}

func (p *pods) close() {
	for _, owner := range p.owners {
		_ = cni.Detach(owner) // at worst the link goes a moment later, with its namespace
	}
	for _, fd := range p.fds {
		_ = unix.Close(fd) // nothing was written to it
	}
}
