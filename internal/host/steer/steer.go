// Package steer directs the traffic for one address and port to a socket that need not be bound
// to that port. The cluster DNS uses it to share a machine with a resolver that listens on port
// 53 of all addresses: the kernel refuses a second TCP listener there, whichever comes first.
//
// It attaches a small BPF program to the socket lookup of the network namespace (sk_lookup,
// Linux 5.9). Packets are not changed, so firewalls and NetworkPolicies see the real port.
//
// Its invariant: once the socket is closed, the program has no effect.
package steer

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Available reports whether the kernel lets this process load the program. It does not in an
// unprivileged container.
func Available() bool {
	sockets, err := createSocketMap()
	if err != nil {
		return false
	}
	defer unix.Close(sockets)
	program, err := loadProgram(assembleProgram(unix.IPPROTO_TCP, netip.AddrPortFrom(netip.IPv4Unspecified(), 0), sockets))
	return err == nil && unix.Close(program) == nil
}

// Attach directs what arrives for the address to socket, which is a TCP listener or an unconnected
// UDP socket. If socket shares its port with others (SO_REUSEPORT), they share the traffic.
//
// The effect outlives this process, until the socket is closed or dir is unmounted. Attach mounts a
// BPF file system at dir, and replaces an earlier attachment there for the same protocol and address.
func Attach(dir string, address netip.AddrPort, socket int) error {
	protocol, err := unix.GetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_PROTOCOL)
	if err != nil {
		return fmt.Errorf("read the socket's protocol: %w", err)
	}
	sockets, err := createSocketMap()
	if err != nil {
		return fmt.Errorf("create socket map: %w", err)
	}
	defer unix.Close(sockets)
	if err := putSocket(sockets, socket); err != nil {
		return fmt.Errorf("add socket to map: %w", err)
	}
	program, err := loadProgram(assembleProgram(protocol, address, sockets))
	if err != nil {
		return fmt.Errorf("load socket lookup program: %w", err)
	}
	defer unix.Close(program)
	link, err := attachProgram(program)
	if err != nil {
		return fmt.Errorf("attach socket lookup program: %w", err)
	}
	defer unix.Close(link)
	if err := mountPins(dir); err != nil {
		return fmt.Errorf("mount BPF file system at %s: %w", dir, err)
	}
	path := filepath.Join(dir, strings.ReplaceAll(fmt.Sprintf("%d-%s", protocol, address), ".", "_")) // dots are reserved there
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("detach earlier socket lookup program: %w", err)
	}
	if err := pinObject(link, path); err != nil {
		return fmt.Errorf("pin socket lookup program: %w", err)
	}
	return nil
}

// mountPins mounts a BPF file system at dir, unless one is there.
func mountPins(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil || uint32(st.Type) == unix.BPF_FS_MAGIC {
		return err
	}
	return unix.Mount("bpf", dir, "bpf", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "mode=700")
}
