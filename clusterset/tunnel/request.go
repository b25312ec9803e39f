package tunnel

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"
)

// ErrUnreachable says that no peer of the mesh is connected to the linked one.
var ErrUnreachable = errors.New("no peer is connected to it")

// Open returns a stream to a peer of the linked mesh, whose Config.Answer gets the other end. It may lead
// through another peer of the own mesh.
func (r *Router) Open(link string) (net.Conn, error) { return r.openRequest(link, true) }

func (r *Router) openRequest(link string, mayRelay bool) (net.Conn, error) {
	s := r.table.Load().routes[link].chooseSession(netip.Addr{}, mayRelay)
	if s == nil {
		return nil, ErrUnreachable
	}
	stream, err := s.mux.Open()
	if err != nil {
		return nil, fmt.Errorf("open stream: %w", err)
	}
	c := requestConn{stream}
	if s.far.Link == "" {
		if err := WriteMessage(c, link); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	return c, nil
}

// requestConn is a stream whose Close ends reading too.
type requestConn struct{ net.Conn }

func (c requestConn) Close() error { return errors.Join(c.SetReadDeadline(time.Now()), c.Conn.Close()) }

// acceptRequests answers the streams of a linked mesh, and passes on those of the own one's full peers.
func (r *Router) acceptRequests(ctx context.Context, s *session) error {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	for {
		stream, err := s.mux.Accept()
		switch {
		case err != nil:
			return fmt.Errorf("accept request: %w", err)
		case s.far.Worker || r.cfg.Worker || s.mux.NumStreams() > maxStreams:
			return errors.New("accept request: the neighbor is not allowed to open more streams")
		}
		all.Go(func() {
			c := requestConn{stream}
			defer c.Close()
			defer context.AfterFunc(ctx, func() { _ = c.Close() })()
			if s.far.Link != "" {
				r.cfg.Answer(ctx, s.far.Link, c)
			} else {
				r.relayRequest(c)
			}
		})
	}
}

// relayRequest joins a stream to one to the mesh that it names, until either ends.
func (r *Router) relayRequest(near net.Conn) {
	var link string
	if ReadMessage(near, &link, maxAdvert) != nil {
		return
	}
	far, err := r.openRequest(link, false)
	if err != nil {
		return // the asker finds its stream closed
	}
	var both sync.WaitGroup
	for _, way := range [][2]net.Conn{{near, far}, {far, near}} {
		both.Go(func() {
			_, _ = io.Copy(way[0], way[1]) // however it ends, both ends find out
			_, _ = near.Close(), far.Close()
		})
	}
	both.Wait()
}

// WriteMessage writes v in JSON, behind its length.
func WriteMessage(w io.Writer, v any) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode message: %w", err)
	}
	return writeFrame(w, raw)
}

// ReadMessage reads what [WriteMessage] wrote and no byte more. It fails for one of more than limit bytes.
func ReadMessage(r io.Reader, into any, limit int) error {
	raw, err := readFrame(r, limit)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("decode message: %w", err)
	}
	return nil
}

func writeFrame(w io.Writer, b []byte) error {
	if _, err := w.Write(append(binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(b)), uint32(len(b))), b...)); err != nil {
		return fmt.Errorf("send message: %w", err)
	}
	return nil
}

func readFrame(r io.Reader, limit int) ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, fmt.Errorf("read message: %w", err)
	}
	size := int(binary.BigEndian.Uint32(head[:]))
	if size > limit {
		return nil, fmt.Errorf("read message: it has %d bytes, more than %d", size, limit)
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, fmt.Errorf("read message: %w", err)
	}
	return b, nil
}
