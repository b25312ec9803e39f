package link

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"skein.dev/skein/api/member"
)

// hello is sent by the dialer after the TLS handshake: the mesh and the peer that it
// wants. The other end replies with a helloReply. With TLS 1.3 alone a dialer would
// learn of a refusal only at its first read, and never the reason.
type hello struct {
	Mesh
	To member.ServerID `json:"to,omitempty"` // empty: whoever is there
}

// helloReply admits the dialer or says why not.
type helloReply struct {
	Mesh
	Code   string `json:"code,omitempty"` // empty: welcome
	Reason string `json:"reason,omitempty"`
}

const (
	codeRefused   = "refused"
	codeOtherMesh = "otherMesh"
	codeOtherPeer = "otherPeer"

	maxHello = 4096
)

// replyToHello does the accepting end's half: it reads the hello, checks the dialer's
// certificate and says whether it is admitted, or why not.
func (c Credentials) replyToHello(ctx context.Context, t *tls.Conn) (*Conn, error) {
	if err := setHandshakeDeadline(ctx, t); err != nil {
		return nil, err
	}
	var h hello
	if err := readMessage(t, &h); err != nil {
		return nil, err
	}
	remote, err := c.identifyPeer(t.ConnectionState(), time.Now())
	if err != nil {
		return nil, err
	}
	mine := c.Mesh()
	a := helloReply{Mesh: mine}
	switch {
	case !remote.Protocol.connects(mine, h.Mesh):
		a.Code, a.Reason = codeOtherMesh, describeMeshMismatch(mine, h.Mesh)
	case h.To != "" && h.To != c.Self:
		a.Code, a.Reason = codeOtherPeer, "this is "+string(c.Self)
	default:
		if err := c.authorizePeer(remote); err != nil {
			a.Code, a.Reason = codeRefused, err.Error()
		}
	}
	if err := writeMessage(t, a); err != nil {
		return nil, err
	}
	if a.Code != "" {
		return nil, fmt.Errorf("refuse %s: %s", remote.Name, a.Reason)
	}
	return c.finishHandshake(t, remote)
}

// sendHello does the dialing end's half: it checks the other end's certificate, sends
// the hello and waits until it is admitted.
func (c Credentials) sendHello(ctx context.Context, t *tls.Conn, want member.ServerID) (*Conn, error) {
	if err := setHandshakeDeadline(ctx, t); err != nil {
		return nil, err
	}
	remote, err := c.identifyPeer(t.ConnectionState(), time.Now())
	if err != nil {
		return nil, err
	}
	if want != "" && remote.ServerID != want {
		return nil, fmt.Errorf("%w: want %s, found %s (%s)", ErrOtherPeer, want, remote.ServerID, remote.Name)
	}
	if err := c.authorizePeer(remote); err != nil {
		return nil, fmt.Errorf("refuse %s: %w", remote.Name, err)
	}
	mine := c.Mesh()
	if err := writeMessage(t, hello{Mesh: mine, To: want}); err != nil {
		return nil, err
	}
	var a helloReply
	if err := readMessage(t, &a); err != nil {
		return nil, err
	}
	switch a.Code {
	case "":
		if !remote.Protocol.connects(mine, a.Mesh) {
			return nil, fmt.Errorf("%w: %s", ErrOtherMesh, describeMeshMismatch(a.Mesh, mine))
		}
		return c.finishHandshake(t, remote)
	case codeOtherMesh:
		return nil, fmt.Errorf("%w: %s", ErrOtherMesh, a.Reason)
	case codeOtherPeer:
		return nil, fmt.Errorf("%w: %s", ErrOtherPeer, a.Reason)
	default:
		return nil, fmt.Errorf("%w %s: %s", ErrRefused, remote.Name, a.Reason)
	}
}

// connects reports whether peers of the two meshes speak p with each other.
func (p Protocol) connects(a, b Mesh) bool { return a == b || p.goesByKey() && a.Cluster == b.Cluster }

// describeMeshMismatch says which of cluster and incarnation differ.
func describeMeshMismatch(there, here Mesh) string {
	if there.Cluster != here.Cluster {
		return fmt.Sprintf("the peer belongs to cluster %s, this one to %s", there.Cluster, here.Cluster)
	}
	return fmt.Sprintf("the peer belongs to incarnation %s, this one to %s; one of them was left out of a recovery", there.Incarnation, here.Incarnation)
}

func setHandshakeDeadline(ctx context.Context, c net.Conn) error {
	d, ok := ctx.Deadline()
	if !ok {
		d = time.Now().Add(10 * time.Second)
	}
	if err := c.SetDeadline(d); err != nil {
		return fmt.Errorf("set deadline: %w", err)
	}
	return nil
}

func (c Credentials) finishHandshake(t *tls.Conn, r Remote) (*Conn, error) {
	if err := t.SetDeadline(time.Time{}); err != nil {
		return nil, fmt.Errorf("set deadline: %w", err)
	}
	conn := &Conn{Conn: t, remote: r, links: c.Links}
	if c.Links != nil {
		c.Links.addConn(conn)
	}
	return conn, nil
}

func writeMessage(w io.Writer, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode greeting: %w", err)
	}
	if len(data) > maxHello {
		data = data[:0]
	}
	frame := binary.BigEndian.AppendUint16(make([]byte, 0, 2+len(data)), uint16(len(data)))
	if _, err := w.Write(append(frame, data...)); err != nil {
		return fmt.Errorf("send greeting: %w", err)
	}
	return nil
}

func readMessage(r io.Reader, into any) error {
	var head [2]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return fmt.Errorf("read greeting: %w", err)
	}
	n := binary.BigEndian.Uint16(head[:])
	if n > maxHello {
		return errors.New("read greeting: it is too long")
	}
	data := make([]byte, n)
	if _, err := io.ReadFull(r, data); err != nil {
		return fmt.Errorf("read greeting: %w", err)
	}
	if err := json.Unmarshal(data, into); err != nil {
		return fmt.Errorf("decode greeting: %w", err)
	}
	return nil
}
