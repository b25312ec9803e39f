package forward

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"time"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/member"
	"skein.dev/skein/logs/record"
)

const (
	// maxDatagram bounds a message by UDP: the default of rsyslog.
	maxDatagram = 8 << 10
	// glance is enough to see what has arrived; refusalWithin is how long a receiver may take to refuse a new connection.
	glance        = 5 * time.Millisecond
	refusalWithin = 500 * time.Millisecond
)

// syslogSender sends messages of RFC 5424: by TCP and TLS each after its length (RFC 6587, RFC 5425),
// by UDP each in a datagram (RFC 5426).
type syslogSender struct {
	network, address string
	dial             func(ctx context.Context, network, address string) (net.Conn, error)
	host             member.Name
	conn             net.Conn
}

func newSyslogSender(u *url.URL, secure *tls.Config, host member.Name) *syslogSender {
	s, port := &syslogSender{network: "tcp", dial: new(net.Dialer).DialContext, host: host}, "514"
	switch u.Scheme {
	case "syslog+udp":
		s.network = "udp"
	case "syslog+tls":
		s.dial, port = (&tls.Dialer{Config: secure}).DialContext, "6514"
	}
	s.address = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), port))
	return s
}

func (s *syslogSender) sendLines(ctx context.Context, lines []record.Line) error {
	if s.conn != nil && awaitClose(s.conn, glance) != nil {
		s.closeConnections()
	}
	var err error
	if s.conn == nil {
		err = s.connectAndWrite(ctx, lines)
	} else {
		defer closeAtEnd(ctx, s.conn)()
		err = s.writeLines(lines)
	}
	if err != nil {
		s.closeConnections()
		return fmt.Errorf("syslog: %w", err)
	}
	return nil
}

// connectAndWrite gives the receiver time to hang up before and after the first lines. One that wants
// another certificate, or speaks another protocol, would else seem to take all lines for ever.
func (s *syslogSender) connectAndWrite(ctx context.Context, lines []record.Line) error {
	begin := time.Now()
	conn, err := s.dial(ctx, s.network, s.address)
	if err != nil {
		return err
	}
	s.conn = conn
	defer closeAtEnd(ctx, conn)()
	wait := refusalWithin + min(time.Since(begin), time.Second) // the dial has taken a round trip or more
	if err := awaitClose(conn, wait); err != nil {
		return fmt.Errorf("the receiver closed the connection immediately: %w", err)
	}
	if err := s.writeLines(lines); err != nil {
		return err
	}
	if err := awaitClose(conn, wait); err != nil && !errors.Is(err, io.EOF) { // at EOF it has read them
		return fmt.Errorf("the receiver refused the first lines: %w", err)
	}
	return nil
}

// closeAtEnd ends a write that hangs when ctx ends, until stop is called.
func closeAtEnd(ctx context.Context, conn net.Conn) (stop func() bool) {
	return context.AfterFunc(ctx, func() { _ = conn.Close() })
}

func (s *syslogSender) writeLines(lines []record.Line) error {
	var message, frames []byte
	for _, l := range lines {
		message = appendMessage(message[:0], s.host, l)
		if s.network == "tcp" {
			frames = fmt.Appendf(frames, "%d %s", len(message), message)
		} else if _, err := s.conn.Write(message[:min(len(message), maxDatagram)]); err != nil {
			return err
		}
	}
	if len(frames) == 0 {
		return nil
	}
	_, err := s.conn.Write(frames)
	return err
}

// awaitClose returns nil if the receiver keeps the connection for so long, and io.EOF if it closes
// it in order. Syslog has no acknowledgement, and the first write to a closed connection succeeds.
func awaitClose(conn net.Conn, within time.Duration) error {
	_ = conn.SetReadDeadline(time.Now().Add(within)) // fails only if the read does
	answer, err := io.Copy(io.Discard, conn)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil
	case answer > 0:
		return errors.New("the receiver sent a reply, which syslog servers do not: check the port and the scheme")
	}
	return cmp.Or(err, io.EOF)
}

func (s *syslogSender) closeConnections() {
	if s.conn != nil {
		_ = s.conn.Close() // what is lost by that nobody can tell
		s.conn = nil
	}
}

// appendMessage appends a line as RFC 5424, section 6, has it: the container is APP-NAME, the pod
// PROCID, the source MSGID. No field of a stream needs an escape (record.IsName).
func appendMessage(dst []byte, host member.Name, l record.Line) []byte {
	const userFacility, auditFacility, informational = 1, 13, 6
	s, facility := l.Stream, userFacility
	if s.Source == logsearch.Audit {
		facility = auditFacility
	}
	// 32473 is the enterprise number that is nobody's (RFC 5612).
	dst = fmt.Appendf(dst, "<%d>1 %s %s %.48s %.128s %s [k8s@32473", facility*8+informational, time.Unix(0, l.Time).UTC().Format("2006-01-02T15:04:05.000000Z"),
		host, cmp.Or(s.Container, "skein"), cmp.Or(s.Pod, "-"), s.Source)
	for _, field := range [][2]string{{"namespace", s.Namespace}, {"pod", s.Pod}, {"container", s.Container}, {"stream", s.Output}} {
		if field[1] != "" {
			dst = fmt.Appendf(dst, ` %s="%s"`, field[0], field[1])
		}
	}
	return append(append(dst, "] "...), l.Text...)
}
