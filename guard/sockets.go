package guard

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/sockopt"
	"skein.dev/skein/internal/host/steer"
)

// Socket is one that outlives the daemon. The guard opens it once and hands it
// to the daemon and to the standby, so that no packet is refused in between.
type Socket struct {
	Network string `json:"network"` // udp or tcp
	Address string `json:"address"` // need not be on an interface yet
	// BesideWildcard lets another program listen on the same port of all addresses, before or
	// after this socket is opened, where the kernel allows that: see package steer.
	BesideWildcard bool `json:"besideWildcard,omitempty"`
}

// socketsEnv names the descriptors at which a process finds its sockets, in
// the order of Config.Sockets.
const socketsEnv = "SKEIN_SOCKETS"

// socketsFrom is the first of those descriptors, above all that a process opens by itself.
const socketsFrom = 900

// sockets are descriptors that every process the guard starts inherits; the
// stage closes them for those that shall not have them. They are no os.Files:
// to pass one on makes it blocking, also for a process that reads from it at the time.
type sockets []int

func (s sockets) String() string {
	var texts []string
	for _, fd := range s {
		texts = append(texts, strconv.Itoa(fd))
	}
	return strings.Join(texts, ",")
}

func (s sockets) closeAll() {
	for _, fd := range s {
		_ = unix.Close(fd)
	}
}

// InheritedSockets returns the sockets that the guard gave to this process; none if it
// could not open them. They must stay open for as long as the process lives:
// the next guard takes them from it.
func InheritedSockets() ([]*os.File, error) {
	text := os.Getenv(socketsEnv)
	if text == "" {
		return nil, nil
	}
	var files []*os.File
	for one := range strings.SplitSeq(text, ",") {
		fd, err := strconv.Atoi(one)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", socketsEnv, err)
		}
		unix.CloseOnExec(fd)
		files = append(files, os.NewFile(uintptr(fd), "socket"))
	}
	return files, nil
}

// openSockets opens them all, or none. stateDir gets what keeps the steered ones working.
func openSockets(ctx context.Context, stateDir string, all []Socket) (sockets, error) {
	var open sockets
	steered := map[Socket]bool{}
	for _, s := range all {
		var fd int
		var err error
		if steered[s] { // it joins the first of its kind
			fd, err = openSocket(ctx, s, true)
		} else if fd, steered[s] = openSteered(ctx, stateDir, s); !steered[s] {
			fd, err = openSocket(ctx, s, false)
		}
		if err != nil {
			open.closeAll()
			return nil, fmt.Errorf("open socket %s %s: %w", s.Network, s.Address, err)
		}
		open = append(open, fd)
	}
	return open, nil
}

// openSteered opens the socket with its traffic steered to it, if that is wanted and possible.
func openSteered(ctx context.Context, stateDir string, s Socket) (fd int, ok bool) {
	address, err := netip.ParseAddrPort(s.Address)
	if err != nil || !s.BesideWildcard || !steer.Available() {
		return 0, false
	}
	if fd, err = openSocket(ctx, s, true); err != nil {
		return 0, false
	}
	if steer.Attach(filepath.Join(stateDir, "bpf"), address, fd) != nil {
		_ = unix.Close(fd)
		return 0, false
	}
	return fd, true
}

// CheckSocket returns why a guard could not open the socket now.
func CheckSocket(ctx context.Context, s Socket) error {
	fd, err := openSocket(ctx, s, s.BesideWildcard && steer.Available())
	if err != nil {
		return err
	}
	return unix.Close(fd)
}

// openSocket opens one socket. If it is to be steered, it leaves the port open to others: a TCP
// socket takes another port, and a UDP socket, whose answers must come from the right one, shares it.
func openSocket(ctx context.Context, s Socket, steered bool) (int, error) {
	lc := net.ListenConfig{Control: sockopt.ShareAddress}
	if steered {
		lc.SetMultipathTCP(false) // such sockets cannot be steered to
		lc.Control = shareWithWildcard
		if host, _, err := net.SplitHostPort(s.Address); err == nil && s.Network == "tcp" {
			s.Address = net.JoinHostPort(host, "0")
		}
	}
	var c interface {
		syscall.Conn
		Close() error
	}
	if s.Network == "tcp" {
		l, err := lc.Listen(ctx, s.Network, s.Address)
		if err != nil {
			return 0, err
		}
		c = l.(*net.TCPListener) //nolint:forcetypeassert // what listens on tcp
	} else {
		p, err := lc.ListenPacket(ctx, s.Network, s.Address)
		if err != nil {
			return 0, err
		}
		c = p.(*net.UDPConn) //nolint:forcetypeassert // what listens on udp
	}
	defer c.Close()
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, err
	}
	var fd int
	var failed error
	if err := raw.Control(func(own uintptr) { fd, failed = duplicateForChildren(own) }); err != nil {
		return 0, err
	}
	return fd, failed
}

func shareWithWildcard(network, address string, c syscall.RawConn) error {
	var failed error
	err := c.Control(func(fd uintptr) { failed = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) })
	return errors.Join(err, failed, sockopt.ShareAddress(network, address, c))
}

// duplicateForChildren duplicates fd to where sockets are, for all processes to come.
func duplicateForChildren(fd uintptr) (int, error) {
	return unix.FcntlInt(fd, unix.F_DUPFD, socketsFrom)
}

// duplicateSockets duplicates the sockets that an earlier guard gave to p.
func (p *process) duplicateSockets(its sockets) (sockets, error) {
	conn, err := p.pidfd.SyscallConn()
	if err != nil {
		return nil, fmt.Errorf("take sockets of process %d: %w", p.PID, err)
	}
	var taken sockets
	var failed error
	err = conn.Control(func(pidfd uintptr) {
		for _, fd := range its {
			got, err := unix.PidfdGetfd(int(pidfd), fd, 0)
			if err != nil {
				failed = err
				return
			}
			own, err := duplicateForChildren(uintptr(got))
			_ = unix.Close(got)
			if err != nil {
				failed = err
				return
			}
			taken = append(taken, own)
		}
	})
	if err = errors.Join(err, failed); err != nil {
		taken.closeAll()
		return nil, fmt.Errorf("take sockets of process %d: %w", p.PID, err)
	}
	return taken, nil
}
