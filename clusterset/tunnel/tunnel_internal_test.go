package tunnel

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const flagSYN, flagFIN, flagACK = 0x02, 0x01, 0x10

// makePacket returns one of IPv4. flags are those of TCP.
func makePacket(protocol uint8, from, to string, flags byte) []byte {
	a, b := netip.MustParseAddrPort(from), netip.MustParseAddrPort(to)
	p := make([]byte, 40)
	p[0], p[3], p[9], p[33] = 0x45, 40, protocol, flags
	copy(p[12:], append(a.Addr().AsSlice(), b.Addr().AsSlice()...))
	binary.BigEndian.PutUint16(p[20:], a.Port())
	binary.BigEndian.PutUint16(p[22:], b.Port())
	return p
}

// emptyPools drops yamux's timers: those of one bubble must not be used in another.
func emptyPools() {
	runtime.GC()
	runtime.GC()
}

func parseRanges(text string) []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix(text)} }

// machine is a router whose device is the test's.
type machine struct {
	*Router

	sent, received chan []byte
	done           <-chan struct{}
}

func (m *machine) Read(b []byte) (int, error) {
	select {
	case p := <-m.sent:
		return copy(b, p), nil
	case <-m.done:
		return 0, io.EOF
	}
}

func (m *machine) Write(b []byte) (int, error) {
	m.received <- append([]byte(nil), b...)
	return len(b), nil
}

// startMachine returns a full peer of the mesh with that number, which is linked to those with the others up to 3.
func startMachine(t *testing.T, mesh, name, podCIDR string) *machine {
	t.Helper()
	m := &machine{Router: New(Config{Name: name, PodCIDRs: parseRanges(podCIDR)}), sent: make(chan []byte), received: make(chan []byte, 9), done: t.Context().Done()}
	links := map[string][]netip.Prefix{"1": parseRanges("10.1.0.0/16"), "2": parseRanges("10.2.0.0/16"), "3": parseRanges("10.3.0.0/16")}
	delete(links, mesh)
	m.SetLinks(links)
	go m.Carry(m) //nolint:errcheck // it ends with the test
	return m
}

// connect runs a session in which a is known to b as aIs, and b to a as bIs.
func connect(ctx context.Context, a, b *machine, aIs, bIs Neighbor) {
	near, far := net.Pipe()
	go a.Serve(ctx, near, bIs, true) //nolint:errcheck // the routes tell
	go b.Serve(ctx, far, aIs, false) //nolint:errcheck // likewise
	time.Sleep(time.Second)
}

func linkedAs(mesh string) Neighbor {
	return Neighbor{Link: mesh, Ranges: parseRanges("10." + mesh + ".0.0/16")}
}

func (m *machine) hasReceived() bool {
	synctest.Wait()
	select {
	case <-m.received:
		return true
	default:
		return false
	}
}

func TestALinkedMeshReachesOnlyWhatIsExportedAndReplies(t *testing.T) {
	emptyPools()
	synctest.Test(t, func(t *testing.T) {
		gateway, inner := startMachine(t, "1", "gateway", "10.1.0.0/24"), startMachine(t, "1", "inner", "10.1.1.0/24")
		other, third := startMachine(t, "2", "other", "10.0.0.0/8"), startMachine(t, "3", "third", "10.3.0.0/24") // other sends in any name
		connect(t.Context(), gateway, inner, Neighbor{Name: "gateway", Ranges: parseRanges("10.1.0.0/24")}, Neighbor{Name: "inner", Ranges: parseRanges("10.1.1.0/24")})
		connect(t.Context(), gateway, other, linkedAs("1"), linkedAs("2"))
		connect(t.Context(), gateway, third, linkedAs("1"), linkedAs("3"))
		other.SetLinks(map[string][]netip.Prefix{"1": parseRanges("10.0.0.0/8")})
		inner.SetExported(map[Endpoint]bool{{netip.MustParseAddrPort("10.1.1.5:80"), protoTCP}: true})
		third.SetExported(map[Endpoint]bool{{netip.MustParseAddrPort("10.3.0.5:80"), protoTCP}: true})
		inner.sent <- makePacket(protoUDP, "10.1.1.6:4000", "10.2.0.5:53", 0)
		for _, row := range []struct {
			what   string
			packet []byte
			passes bool
		}{
			{"to an exported port", makePacket(protoTCP, "10.2.0.5:999", "10.1.1.5:80", flagSYN), true},
			{"to another port", makePacket(protoTCP, "10.2.0.5:999", "10.1.1.5:81", flagSYN), false},
			{"with another protocol", makePacket(protoUDP, "10.2.0.5:999", "10.1.1.5:80", 0), false},
			{"of a connection that may be ours", makePacket(protoTCP, "10.2.0.5:999", "10.1.1.6:81", flagSYN|flagACK), true},
			{"that scans for open ports", makePacket(protoTCP, "10.2.0.5:999", "10.1.1.6:81", flagFIN), false},
			{"in the name of a third mesh", makePacket(protoTCP, "10.3.0.5:999", "10.1.1.5:80", flagSYN), false},
			{"in the name of our pod", makePacket(protoTCP, "10.1.0.5:999", "10.1.1.5:80", flagSYN), false},
			{"for a third mesh", makePacket(protoTCP, "10.2.0.5:999", "10.3.0.5:80", flagSYN), false},
			{"that replies", makePacket(protoUDP, "10.2.0.5:53", "10.1.1.6:4000", 0), true},
			{"that replies from another port", makePacket(protoUDP, "10.2.0.5:54", "10.1.1.6:4000", 0), false},
		} {
			other.sent <- row.packet
			if got := inner.hasReceived() || third.hasReceived(); got != row.passes {
				t.Errorf("a packet %s: passes %v, want %v", row.what, got, row.passes)
			}
		}
		time.Sleep(flowTimeout - time.Second)
		if other.sent <- makePacket(protoUDP, "10.2.0.5:53", "10.1.1.6:4000", 0); !inner.hasReceived() {
			t.Error("a late reply does not pass")
		}
		time.Sleep(2 * time.Second)
		if other.sent <- makePacket(protoUDP, "10.2.0.5:53", "10.1.1.6:4000", 0); inner.hasReceived() {
			t.Error("a reply passes long after its question")
		}
	})
}

func TestASessionEndsWithSilenceOrAPing(t *testing.T) {
	for want, says := range map[string][]byte{"timeout": nil, "ping": {0, 2, 0, 1, 0, 0, 0, 0, 0, 0, 0, 7}} {
		emptyPools()
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			go io.Copy(io.Discard, far) //nolint:errcheck // until it is closed
			go far.Write(says)          //nolint:errcheck // likewise
			began := time.Now()
			err := New(Config{}).Serve(t.Context(), near, linkedAs("2"), true)
			if err == nil || (time.Since(began) < Silence) != (says != nil) {
				t.Errorf("want an end by %s, got %v after %v", want, err, time.Since(began))
			}
		})
	}
}

func TestAPingIsFoundHoweverTheFramesAreCut(t *testing.T) {
	const ping, data = "\x00\x02\x00\x01\x00\x00\x00\x00\x00\x00\x00\x07", "\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x0c"
	for stream, want := range map[string]bool{strings.Repeat(data+ping, 3): false, data + ping + ping: true} {
		for size := 1; size <= len(stream); size++ {
			c, got := &watchedConn{}, false
			for at := 0; at < len(stream) && !got; at += size {
				got = c.findPing([]byte(stream[at:min(at+size, len(stream))]))
			}
			if got != want {
				t.Fatalf("%q in pieces of %d: found %v, want %v", stream, size, got, want)
			}
		}
	}
}

func FuzzFilter(f *testing.F) {
	f.Add(makePacket(protoTCP, "10.2.0.5:999", "10.1.1.5:80", flagSYN))
	f.Add(append(makePacket(protoICMP, "10.2.0.5:768", "10.1.1.5:0", 0)[:28], makePacket(protoUDP, "10.1.1.5:1", "10.2.0.5:2", 0)...))
	f.Fuzz(func(t *testing.T, b []byte) {
		p, ok := parsePacket(b)
		if ok && (&filter{}).admitsPacket(p, parseRanges("10.2.0.0/16")) && p.offset == 0 && p.protocol != protoICMP && p.protocol != protoICMPv6 && !p.continuesTCP() {
			t.Errorf("%x passes though nothing is exported", b)
		}
	})
}
