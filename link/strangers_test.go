package link_test

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"skein.dev/skein/link"
)

// serveStrangers answers strangers with 401, and reads the bodies of those who have a token. Each
// connection that has ended is sent to closed.
func serveStrangers(t *testing.T) (s *httptest.Server, closed <-chan struct{}, cookieBytes *atomic.Int64) {
	t.Helper()
	c, ends, cookieBytes := link.NewAPIClients(), make(chan struct{}, 1000), &atomic.Int64{}
	s = httptest.NewUnstartedServer(c.ChargeRequests(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if cookieBytes.Add(int64(len(r.Header.Get("Cookie")))); r.Header.Get("Authorization") == "" {
			http.Error(w, "who are you?", http.StatusUnauthorized)
			return
		}
		c.Know(r.RemoteAddr, "user")
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, n)
	})))
	s.Listener, s.EnableHTTP2 = c.Limit(s.Listener), true
	s.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateClosed {
			ends <- struct{}{}
		}
	}
	s.StartTLS()
	t.Cleanup(s.Close)
	return s, ends, cookieBytes
}

func dialFrom(t *testing.T, s *httptest.Server, last byte, protocols ...string) net.Conn {
	t.Helper()
	from := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, last)}}
	conn, err := tls.DialWithDialer(from, "tcp", s.Listener.Addr().String(), &tls.Config{InsecureSkipVerify: true, NextProtos: protocols})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func TestStrangersShareABudgetAndALargeTokenGetsThrough(t *testing.T) {
	const strangers, kept, body = 64, 32, 20 << 20 // of 512 KiB each
	s, closed, _ := serveStrangers(t)
	user := dialFrom(t, s, 2)
	fmt.Fprintf(user, "POST / HTTP/1.0\r\nContent-Length: %d\r\nAuthorization: %s", body, strings.Repeat("t", 600<<10))
	for range strangers {
		fmt.Fprint(dialFrom(t, s, 3), "GET / HTTP/1.1\r\nX: ", strings.Repeat("x", 512<<10))
	}
	for range strangers - kept {
		<-closed
	}
	fmt.Fprint(user, "\r\n\r\n", strings.Repeat("b", body))
	if answer, err := io.ReadAll(user); !strings.HasSuffix(string(answer), fmt.Sprint("\r\n", body)) {
		t.Errorf("the user got %q, %v", answer, err)
	}
}

func TestCompressedHeadersOfStrangersCountAtTheirSize(t *testing.T) {
	s, closed, cookieBytes := serveStrangers(t)
	conn := dialFrom(t, s, 1, "h2")
	fmt.Fprint(conn, http2.ClientPreface)
	frames := http2.NewFramer(conn, conn)
	_ = frames.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize}) // no response can be sent
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for stream := uint32(1); stream < 400; stream += 2 {
		block.Reset()
		for name, value := range map[string]string{":method": "GET", ":scheme": "https", ":path": "/"} {
			_ = encoder.WriteField(hpack.HeaderField{Name: name, Value: value})
		}
		for range 150 {
			_ = encoder.WriteField(hpack.HeaderField{Name: "cookie", Value: strings.Repeat("c", 3500)})
		}
		if frames.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndHeaders: true, EndStream: true}) != nil {
			break
		}
	}
	<-closed
	t.Logf("closed after %d MiB of cookies", cookieBytes.Load()>>20)
}
