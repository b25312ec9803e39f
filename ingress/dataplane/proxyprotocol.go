package dataplane

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"time"

	"skein.dev/skein/api/duplex"
	"skein.dev/skein/ingress/route"
)

// The PROXY protocol, as haproxy.org/download/3.0/doc/proxy-protocol.txt has it.
const (
	proxySignature = "\r\n\r\n\x00\r\nQUIT\n" // of version 2
	maxProxyLine   = 107                      // bytes of version 1
)

var errNoProxyHeader = errors.New("it does not begin with a PROXY protocol header")

// proxied is a connection with the addresses that a proxy has seen.
type proxied struct {
	net.Conn

	from, to netip.AddrPort
}

// RemoteAddr implements net.Conn.
func (p *proxied) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(p.from) }

// CloseWrite passes on the end of data.
func (p *proxied) CloseWrite() error { return duplex.CloseWrite(p.Conn) }

// acceptProxy reads the header with which a trusted proxy must begin, if the port wants that. Others
// are clients themselves: their header is a bad request.
func acceptProxy(ctx context.Context, conn net.Conn, proxies *route.Proxies) (net.Conn, error) {
	if !proxies.Protocol || !proxies.Trusts(readAddress(conn.RemoteAddr().String())) {
		return conn, nil
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := conn.SetReadDeadline(time.Now().Add(headerTimeout)); err != nil {
		return nil, err
	}
	from, to, err := readProxyHeader(conn)
	if err := errors.Join(err, conn.SetReadDeadline(time.Time{})); err != nil {
		return nil, err
	}
	if !from.IsValid() {
		return conn, nil
	}
	return &proxied{conn, from, to}, nil
}

// readProxyHeader reads a header of version 1 or 2, and no byte more. It has no addresses if the
// proxy asks for itself, as in a health check.
func readProxyHeader(r io.Reader) (from, to netip.AddrPort, err error) {
	head := make([]byte, len(proxySignature), maxProxyLine) // the shortest line is longer
	if _, err := io.ReadFull(r, head); err != nil {
		return from, to, err
	}
	if string(head) == proxySignature {
		return readBinaryAddresses(r)
	}
	for !bytes.HasSuffix(head, []byte("\r\n")) {
		if len(head) == maxProxyLine || !bytes.HasPrefix(head, []byte("PROXY ")) {
			return from, to, errNoProxyHeader
		}
		head = head[:len(head)+1]
		if _, err := io.ReadFull(r, head[len(head)-1:]); err != nil {
			return from, to, err
		}
	}
	switch words := strings.Fields(string(head)); {
	case len(words) < 2 || words[0] != "PROXY":
	case words[1] == "UNKNOWN":
		return from, to, nil
	case len(words) == 6 && (words[1] == "TCP4" || words[1] == "TCP6"):
		if from, err = netip.ParseAddrPort(net.JoinHostPort(words[2], words[4])); err == nil {
			to, err = netip.ParseAddrPort(net.JoinHostPort(words[3], words[5]))
		}
		return from, to, err
	}
	return from, to, errNoProxyHeader
}

// readBinaryAddresses reads what follows the signature of version 2. It passes over the extensions.
func readBinaryAddresses(r io.Reader) (from, to netip.AddrPort, err error) {
	const local, proxy, tcp4, tcp6 = 0x20, 0x21, 0x11, 0x21
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return from, to, err
	}
	command, family, rest := head[0], head[1], int(binary.BigEndian.Uint16(head[2:]))
	if command != local && (command != proxy || family != 0) {
		size := map[byte]int{tcp4: 4, tcp6: 16}[family]
		b := make([]byte, 2*size+4)
		if rest -= len(b); command != proxy || size == 0 || rest < 0 {
			return from, to, errNoProxyHeader
		}
		if _, err := io.ReadFull(r, b); err != nil {
			return from, to, err
		}
		source, _ := netip.AddrFromSlice(b[:size]) // it has the size of one
		destination, _ := netip.AddrFromSlice(b[size : 2*size])
		from = netip.AddrPortFrom(source, binary.BigEndian.Uint16(b[2*size:]))
		to = netip.AddrPortFrom(destination, binary.BigEndian.Uint16(b[2*size+2:]))
	}
	_, err = io.CopyN(io.Discard, r, int64(rest))
	return from, to, err
}
