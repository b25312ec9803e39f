package userspace

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"syscall"

	"go4.org/netipx"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/lb"
)

// compileFilter returns a socket filter that drops the packets of clients to whom a service is
// silent, or nil if there are none. A check after accept would have answered them already.
func (s *socket) compileFilter(spec lb.Service) ([]unix.SockFilter, error) {
	silentOutside := spec.Drop && len(spec.Backends) == 0
	if len(spec.Sources) == 0 && !silentOutside {
		return nil, nil
	}
	var allowed netipx.IPSetBuilder
	if !silentOutside {
		allowed.Complement()
	} else if len(spec.Inside) > 0 {
		for _, p := range s.cfg.Pods {
			allowed.AddPrefix(p)
		}
		for _, a := range *s.addresses.Load() {
			allowed.Add(a)
		}
	}
	var others netipx.IPSetBuilder
	for _, p := range spec.Sources {
		others.AddPrefix(p)
	}
	if len(spec.Sources) > 0 {
		others.Complement()
	}
	excluded, err := others.IPSet()
	allowed.RemoveSet(excluded)
	set, err2 := allowed.IPSet()
	if err := errors.Join(err, err2); err != nil {
		return nil, fmt.Errorf("compute allowed sources: %w", err)
	}
	var program []unix.SockFilter
	for _, p := range set.Prefixes() {
		if p.Addr().Is4() == s.at.Addr.Is4() {
			program = append(program, acceptSource(p)...)
		}
	}
	if len(program) >= unix.BPF_MAXINSNS {
		return nil, errors.New("it has too many source ranges for a socket filter")
	}
	return append(program, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: 0}), nil
}

// acceptSource returns classic BPF (Documentation/networking/filter.rst) that accepts a packet from
// the range, and else goes on behind its end. It compares four bytes at a time.
func acceptSource(p netip.Prefix) (code []unix.SockFilter) {
	const networkHeader = math.MaxUint32 + 1 - 0x100000 // SKF_NET_OFF
	source := networkHeader + uint32(12)
	if p.Addr().Is6() {
		source = networkHeader + 8
	}
	address, mask := p.Addr().AsSlice(), net.CIDRMask(p.Bits(), p.Addr().BitLen())
	words := (p.Bits() + 31) / 32
	for i := range words {
		code = append(code,
			unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: source + uint32(4*i)},
			unix.SockFilter{Code: unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, K: binary.BigEndian.Uint32(mask[4*i:])},
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: binary.BigEndian.Uint32(address[4*i:]), Jf: uint8(3*(words-1-i) + 1)})
	}
	return append(code, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: math.MaxUint32})
}

// attachFilter replaces a socket's filter; nil removes it.
func attachFilter(raw syscall.RawConn, program []unix.SockFilter) (err error) {
	closed := raw.Control(func(fd uintptr) {
		if program != nil {
			err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]})
		} else if err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0); errors.Is(err, unix.ENOENT) {
			err = nil
		}
	})
	if err := errors.Join(closed, err); err != nil {
		return fmt.Errorf("filter sources: %w", err)
	}
	return nil
}
