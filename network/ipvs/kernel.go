package ipvs

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net"
	"net/netip"
	"os"
	"time"

	libipvs "github.com/moby/ipvs"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/ns"
)

const (
	scheduler = "rr"
	// Flags of a virtual service (linux/ip_vs.h).
	flagPersistent = 0x01
	// flagOurs is a flag for schedulers that ours does not read. It tells our services from those
	// of other programs, also after the nftables were flushed. ipvsadm shows it as flag-3.
	flagOurs = 0x20
	// idleTimeout is that of TCP connections: just over the two hours after which a client sends
	// its first keepalive (RFC 1122), where the default is 15 minutes. It is no longer because
	// nothing else bounds the entries of IPVS.
	idleTimeout = 2*time.Hour + 15*time.Minute
	// defaultIdleTimeout is the kernel's.
	defaultIdleTimeout = 15 * time.Minute
)

// errForeign is the reason for a service whose front is that of another program's.
var errForeign = errors.New("another program has an IPVS service at that address")

// kernel is an open connection to IPVS.
type kernel struct{ *libipvs.Handle }

func openKernel(netns string) (kernel, error) {
	h, err := libipvs.New(netns)
	if err != nil {
		return kernel{}, fmt.Errorf("open IPVS: %w", err)
	}
	return kernel{h}, nil
}

// Try makes a virtual service in the network namespace of the calling thread, which must be a
// fresh one. That loads the modules, if the kernel has them.
func Try() error { return tryAt("192.0.2.1") }

// TryDualStack does what [Try] does for both families. A kernel may have IPVS without IPv6.
func TryDualStack() error { return tryAt("192.0.2.1", "2001:db8::1") }

func tryAt(addresses ...string) error {
	// First without the library, which would log to the terminal, and never ask again.
	if _, err := netlink.GenlFamilyGet("IPVS"); err != nil {
		return fmt.Errorf("find its netlink family: %w", err)
	}
	k, err := openKernel("")
	if err != nil {
		return err
	}
	defer k.Close()
	for _, a := range addresses {
		if err := k.perform(Op{Verb: AddService, Front: lb.Front{Addr: netip.MustParseAddr(a), Protocol: lb.TCP, Port: 1}}); err != nil {
			return err
		}
	}
	_, err = os.Stat("/proc/sys/net/ipv4/vs/conntrack") // CONFIG_IP_VS_NFCT
	return err
}

// mayHaveServices reports whether IPVS has any service with our scheduler. It asks without the
// library, which runs modprobe.
func mayHaveServices(netns string) (found bool, _ error) {
	err := ns.Do(netns, func() error {
		list, err := os.ReadFile("/proc/thread-self/net/ip_vs")
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("list IPVS services: %w", err)
		}
		found = bytes.Contains(list, []byte(" "+scheduler+" "))
		return nil
	})
	return found, err
}

// configure sets what IPVS does for all services of the network namespace.
func (k kernel) configure(netns string) error {
	have, err := k.GetConfig()
	if err == nil && have.TimeoutTCP == defaultIdleTimeout { // another one is somebody's choice
		err = k.SetConfig(&libipvs.Config{TimeoutTCP: idleTimeout})
	}
	if err != nil {
		return fmt.Errorf("set IPVS timeout: %w", err)
	}
	return ns.Do(netns, func() error {
		for _, name := range []string{
			"conntrack",                 // nftables masquerades and filters its connections
			"expire_nodest_conn",        // flows to a deleted server find another
			"expire_quiescent_template", // and so do clients with affinity to one that drains
		} {
			if err := os.WriteFile("/proc/sys/net/ipv4/vs/"+name, []byte("1"), 0o644); err != nil {
				return fmt.Errorf("configure IPVS: %w", err)
			}
		}
		return nil
	})
}

func encodeService(f lb.Front, persistence time.Duration) *libipvs.Service {
	s := &libipvs.Service{
		AddressFamily: uint16(cni.FamilyOf(f.Addr)), Address: f.Addr.AsSlice(), Protocol: uint16(f.Protocol), Port: f.Port,
		SchedName: scheduler, Flags: flagOurs,
		Netmask: math.MaxUint32, // affinity is for single clients
	}
	if f.Addr.Is6() {
		s.Netmask = 128
	}
	if persistence > 0 {
		s.Flags, s.Timeout = s.Flags|flagPersistent, uint32(persistence/time.Second)
	}
	return s
}

func isOurs(s *libipvs.Service) bool {
	return s.FWMark == 0 && s.SchedName == scheduler && s.Flags&flagOurs != 0
}

func decodeAddr(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip) // the library returns 4 bytes or 16
	return a
}

// listServices returns our virtual services, without their servers.
func (k kernel) listServices() (State, error) {
	all, err := k.GetServices()
	if err != nil {
		return nil, fmt.Errorf("list IPVS services: %w", err)
	}
	found := State{}
	for _, s := range all {
		if !isOurs(s) {
			continue
		}
		v := Virtual{Weights: map[netip.AddrPort]int{}}
		if s.Flags&flagPersistent != 0 {
			v.Persistence = time.Duration(s.Timeout) * time.Second
		}
		found[lb.Front{Addr: decodeAddr(s.Address), Protocol: lb.Protocol(s.Protocol), Port: s.Port}] = v
	}
	return found, nil
}

// listServers returns the real servers of a virtual service.
func (k kernel) listServers(f lb.Front) (map[netip.AddrPort]*libipvs.Destination, error) {
	all, err := k.GetDestinations(encodeService(f, 0))
	if err != nil {
		return nil, fmt.Errorf("list servers of %s: %w", f, err)
	}
	found := make(map[netip.AddrPort]*libipvs.Destination, len(all))
	for _, d := range all {
		found[netip.AddrPortFrom(decodeAddr(d.Address), d.Port)] = d
	}
	return found, nil
}

// readState returns our virtual services.
func (k kernel) readState() (State, error) {
	found, err := k.listServices()
	if err != nil {
		return nil, err
	}
	for f, v := range found {
		servers, err := k.listServers(f)
		if err != nil {
			return nil, err
		}
		for at, d := range servers {
			v.Weights[at] = d.Weight
		}
	}
	return found, nil
}

// perform does op, also if it has been done.
func (k kernel) perform(op Op) (err error) {
	s := encodeService(op.Front, op.Persistence)
	d := &libipvs.Destination{Address: op.Server.Addr().AsSlice(), Port: op.Server.Port(), Weight: op.Weight, ConnectionFlags: libipvs.ConnFwdMasq}
	switch op.Verb {
	case AddService:
		if err = k.NewService(s); errors.Is(err, unix.EEXIST) {
			err = k.editIfOurs(s)
		}
	case EditService:
		err = k.UpdateService(s)
	case DeleteService:
		if err = k.DelService(s); errors.Is(err, unix.ESRCH) {
			err = nil
		}
	case AddServer:
		if err = k.NewDestination(s, d); errors.Is(err, unix.EEXIST) {
			err = k.UpdateDestination(s, d)
		}
	case EditServer:
		err = k.UpdateDestination(s, d)
	case DeleteServer:
		if err = k.DelDestination(s, d); errors.Is(err, unix.ENOENT) {
			err = nil
		}
	}
	if err != nil {
		return fmt.Errorf("%s at %s: %w", op.Verb, op.Front, err)
	}
	return nil
}

func (k kernel) editIfOurs(s *libipvs.Service) error {
	found, err := k.GetService(s)
	if err != nil {
		return err
	}
	if !isOurs(found) {
		return errForeign
	}
	return k.UpdateService(s)
}
