package lbtest

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/ns"
	"skein.dev/skein/network/nstest"
)

// Adapter is a kind of Backend for real kernels.
type Adapter struct {
	// Open returns a new one, as after a restart.
	Open func(t *testing.T, s Settings) Backend
	// Flush removes what it has written. It is called in the machine's namespace.
	Flush func() error
	// Limits are what it cannot do.
	Limits Limits
	// Silence is how long Probe waits; default 200 ms.
	Silence time.Duration
}

// Patience is how long a client waits for an answer that it expects. It is for a loaded machine.
const Patience = 10 * time.Second

// Settings are what every Adapter is configured with; see nft.Config.
type Settings struct {
	NetNS string
	Own   []netip.Addr
	Ports []lb.Port
	Pods  []netip.Prefix
}

// Machine is a World on the real kernel: a machine with a client and servers, each in a
// network namespace of its own behind a link of its own.
type Machine struct {
	// Places has the namespaces, the machine's at Host.
	Places map[From]*nstest.NS
	// Addresses has an address of each place.
	Addresses map[From]netip.Addr
	// VIP is an unused address, for services. The machine's route to it leads to the client.
	VIP netip.Addr

	adapter Adapter
}

// ServerPort is the port of the servers.
const ServerPort = 8080

// NewMachine returns a machine with IPv4 or with IPv6 addresses, which lives as long as the
// test.
func NewMachine(t *testing.T, v6 bool, a Adapter) *Machine {
	t.Helper()
	host := nstest.New(t)
	m := &Machine{Places: map[From]*nstest.NS{Host: host}, Addresses: map[From]netip.Addr{}, VIP: serviceAddress(v6), adapter: a}
	host.Forward(t)
	host.Do(t, func() error { return os.WriteFile("/proc/sys/net/ipv6/conf/all/forwarding", []byte("1"), 0o644) })
	// This takes the first indexes: the kernel is up to a second late with the carrier of a pair
	// whose ends have the same one.
	host.Do(t, func() error {
		return netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "unused0"}, PeerName: "unused1"})
	})
	for from := Client; from < Servers; from++ {
		n := int(from) + 2
		near, far := fmt.Sprintf("10.9.%d.1", n), fmt.Sprintf("10.9.%d.2", n)
		bits, all := "/24", "default"
		if v6 {
			near, far = fmt.Sprintf("fd09:%d::1", n), fmt.Sprintf("fd09:%d::2", n)
			bits, all = "/64", "::/0"
		}
		pod := nstest.New(t)
		host.Join(t, fmt.Sprintf("pod%d", n), near+bits, pod, "eth0", far+bits)
		pod.Route(t, all, near)
		m.Places[from], m.Addresses[from] = pod, netip.MustParseAddr(far)
		m.Addresses[Host] = netip.MustParseAddr(near)
		if from >= 0 {
			m.Serve(t, from, m.Server(int(from)))
		}
	}
	// A route, so that the address leaves through the machine's own hooks.
	host.Route(t, m.ServiceRange().String(), m.Addresses[Client].String())
	m.waitForLinks(t)
	return m
}

func serviceAddress(v6 bool) netip.Addr {
	if v6 {
		return netip.MustParseAddr("fd96::7")
	}
	return netip.MustParseAddr("10.96.0.7")
}

// ServiceRange returns the range of unused addresses around VIP.
func (m *Machine) ServiceRange() netip.Prefix {
	return netip.PrefixFrom(m.VIP, m.VIP.BitLen()/2).Masked()
}

// waitForLinks returns when all reach all servers: a link that was just set up may still drop
// what is sent.
func (m *Machine) waitForLinks(t *testing.T) {
	t.Helper()
	for from := Host; from < Servers; from++ {
		for i := range Servers {
			direct := lb.Front{Addr: m.Server(i).Addr(), Protocol: lb.TCP, Port: ServerPort}
			for try := 0; ; try++ {
				if _, err := m.Probe(t, from, direct); err == nil {
					break
				} else if try == 150 {
					t.Fatalf("%d does not reach server %d: %v", from, i, err)
				}
			}
		}
	}
}

// Serve answers at an address of a place, by TCP and UDP, with this address and the client's.
func (m *Machine) Serve(t *testing.T, place From, at netip.AddrPort) {
	t.Helper()
	var l net.Listener
	var u net.PacketConn
	m.Places[place].Do(t, func() (err error) {
		var lc net.ListenConfig
		if l, err = lc.Listen(t.Context(), "tcp", at.String()); err == nil {
			u, err = lc.ListenPacket(t.Context(), "udp", at.String())
		}
		return err
	})
	t.Cleanup(func() { _, _ = l.Close(), u.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go answerEachByte(c, fmt.Sprintf("%s %s", at, c.RemoteAddr()))
		}
	}()
	go func() {
		for buf := make([]byte, 64); ; {
			_, from, err := u.ReadFrom(buf)
			if err != nil {
				return
			}
			_, _ = u.WriteTo(fmt.Appendf(nil, "%s %s", at, from), from) // the client will miss it
		}
	}()
}

func answerEachByte(c net.Conn, answer string) {
	defer c.Close()
	for request := make([]byte, 1); ; {
		if _, err := c.Read(request); err != nil {
			return
		}
		if _, err := io.WriteString(c, answer); err != nil {
			return
		}
	}
}

// Settings returns those with which Open opens adapters: the servers are the pods.
func (m *Machine) Settings() Settings {
	s := Settings{NetNS: m.Places[Host].Path}
	for i := range Servers {
		a := m.Addresses[From(i)]
		s.Pods = append(s.Pods, netip.PrefixFrom(a, a.BitLen()-8).Masked())
	}
	return s
}

// Open implements [World].
func (m *Machine) Open(t *testing.T) Backend {
	t.Helper()
	return m.adapter.Open(t, m.Settings())
}

// Flush implements [World].
func (m *Machine) Flush(t *testing.T) {
	t.Helper()
	m.Places[Host].Do(t, m.adapter.Flush)
}

// Server implements [World].
func (m *Machine) Server(i int) netip.AddrPort {
	return netip.AddrPortFrom(m.Addresses[From(i)], ServerPort)
}

// Address implements [World].
func (m *Machine) Address(from From) netip.Addr { return m.Addresses[from] }

// Dial implements [World].
func (m *Machine) Dial(t *testing.T, from From, to lb.Front) (Reply, error) {
	t.Helper()
	return m.Flow(t, from, to)()
}

// Probe implements [World].
func (m *Machine) Probe(t *testing.T, from From, to lb.Front) (Reply, error) {
	t.Helper()
	silence := cmp.Or(m.adapter.Silence, 200*time.Millisecond)
	c, err := m.connectWithin(t, from, to, silence)
	if err != nil {
		return Reply{}, err
	}
	return askWithin(c, silence)
}

// Flow implements [World]. By TCP all requests use one connection.
func (m *Machine) Flow(t *testing.T, from From, to lb.Front) func() (Reply, error) {
	t.Helper()
	c, err := m.Connect(t, from, to)
	if err != nil {
		return func() (Reply, error) { return Reply{}, err }
	}
	return func() (Reply, error) { return Ask(c) }
}

// Connect opens a connection, which ends with the test.
func (m *Machine) Connect(t *testing.T, from From, to lb.Front) (net.Conn, error) {
	t.Helper()
	return m.connectWithin(t, from, to, Patience)
}

func (m *Machine) connectWithin(t *testing.T, from From, to lb.Front, timeout time.Duration) (net.Conn, error) {
	t.Helper()
	var c net.Conn
	err := ns.Do(m.Places[from].Path, func() (err error) {
		d := net.Dialer{Timeout: timeout}
		c, err = d.DialContext(t.Context(), strings.ToLower(to.Protocol.String()), netip.AddrPortFrom(to.Addr, to.Port).String())
		return err
	})
	if err != nil {
		return nil, classifyError(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c, nil
}

// Ask sends a request to a server of a Machine and returns its response.
func Ask(c net.Conn) (Reply, error) { return askWithin(c, Patience) }

func askWithin(c net.Conn, timeout time.Duration) (Reply, error) {
	if _, err := io.WriteString(c, "?"); err != nil {
		return Reply{}, classifyError(err)
	}
	buf := make([]byte, 200)
	_ = c.SetReadDeadline(time.Now().Add(timeout)) // if it is closed, Read fails
	n, err := c.Read(buf)
	if err != nil {
		return Reply{}, classifyError(err)
	}
	server, source, _ := strings.Cut(string(buf[:n]), " ")
	return Reply{Server: netip.MustParseAddrPort(server), Source: netip.MustParseAddrPort(source).Addr()}, nil
}

// classifyError returns ErrRefused or ErrSilent if err is one of them.
func classifyError(err error) error {
	var n net.Error
	switch {
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, syscall.ECONNRESET):
		return ErrRefused
	case errors.As(err, &n) && n.Timeout():
		return ErrSilent
	}
	return err
}
