package guard

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"time"
)

// probeWithin bounds a probe whose ctx has no earlier end.
const probeWithin = 5 * time.Second

const (
	// maxReply bounds what a probe reads.
	maxReply = 16 << 10
	// maxReport bounds what is read of a guard or watchdog of this machine: that has a few hundred
	// bytes for each pod.
	maxReport = 4 << 20
)

// Probe asks the guard at addr (host:port) whether its machine lives. conf
// authenticates both ends; with no ServerName the host of addr is it. An
// error says that no answer came, not that the machine is dead.
func Probe(ctx context.Context, addr string, conf *tls.Config) (Status, error) {
	ctx, cancel := context.WithTimeout(ctx, probeWithin)
	defer cancel()
	d := tls.Dialer{NetDialer: &net.Dialer{}, Config: conf}
	conn, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return Status{}, fmt.Errorf("probe guard %s: %w", addr, err)
	}
	defer conn.Close()
	var st Status
	if err := readReply(ctx, conn, maxReply, &st); err != nil {
		return Status{}, fmt.Errorf("probe guard %s: %w", addr, err)
	}
	return st, nil
}

// readReply decodes one value of at most limit bytes from conn before ctx ends.
func readReply(ctx context.Context, conn net.Conn, limit int64, into any) error {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	return json.NewDecoder(io.LimitReader(conn, limit)).Decode(into)
}

// answerWithin bounds the wait for a guard or watchdog of this machine. It takes no longer over an
// answer than replyTimeout, unless it hangs.
const answerWithin = replyTimeout + time.Second

// askUnix sends one value to the socket at path, and decodes the reply into reply. An
// [ErrNotRunning] says that nobody listens there, an [os.ErrDeadlineExceeded] that who does hangs.
func askUnix(ctx context.Context, path string, request, reply any) error {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", path)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNotRunning, err)
	}
	defer conn.Close()
	if err := json.NewEncoder(conn).Encode(request); err != nil {
		return err
	}
	return readReply(ctx, conn, maxReport, reply)
}
