package wire

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/link"
)

// acceptPause follows an error that passes, such as a lack of file descriptors.
const acceptPause = 50 * time.Millisecond

// Serve calls handle for each connection of l, in a goroutine of its own; handle closes the connection
// or hands it on. When ctx ends Serve closes l, waits for all calls and returns nil. It fails if somebody
// else closes l.
func Serve(ctx context.Context, l net.Listener, log *slog.Logger, handle func(net.Conn)) error {
	var calls sync.WaitGroup
	defer calls.Wait()
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	for {
		conn, err := l.Accept()
		switch {
		case err == nil:
			calls.Go(func() { handle(conn) })
		case ctx.Err() != nil:
			_ = l.Close() // it may have failed for another reason just now
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("accept connections: %w", err)
		default:
			log.WarnContext(ctx, "cannot accept a connection", "err", err)
			_ = sleep.For(ctx, acceptPause) // the loop sees ctx
		}
	}
}

// ServePeers is [Serve] for a protocol of the peers' port, whose connections say who is at the other end.
func ServePeers(ctx context.Context, l net.Listener, log *slog.Logger, handle func(*link.Conn)) error {
	return Serve(ctx, l, log, func(conn net.Conn) {
		if far, ok := conn.(*link.Conn); ok {
			handle(far)
		} else {
			_ = conn.Close()
		}
	})
}
