// Package presence is the connection that a worker keeps to each full peer. By it the two
// know of each other that they live, and the worker learns which machines the mesh has:
// it does not gossip, and has no replica.
//
// Its invariant: one of whom nothing was heard for Silence is not taken to live, and what
// keeps the connection says nothing of the cluster's objects.
package presence

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"

	"skein.dev/skein/api/member"
)

// Protocol is what the worker asks to upgrade its request to.
const Protocol = "skein-presence/1"

const (
	// Beat is how often each end says that it lives.
	Beat = time.Second
	// Silence is after how long without a word the other end counts as gone.
	Silence = 4 * Beat
)

// Message is what one end says to the other. Fields that are not set say nothing.
type Message struct {
	// Hello is the first message of a worker.
	Hello *Hello `json:"hello,omitempty"`
	// Report comes from a full peer: at first, and when something has changed.
	Report *Report `json:"report,omitempty"`
	// Bye is the last message of an end that stops on purpose.
	Bye Bye `json:"bye,omitempty"`
}

// Bye says why one end stops.
type Bye string

// The reasons.
const (
	Restarting Bye = "restarting" // it comes back
	Leaving    Bye = "leaving"    // for good
)

// Hello is what a worker says of itself.
type Hello struct {
	Boot    string `json:"boot"` // differs between two starts of its daemon
	Version string `json:"version"`
	// Authorities is a hash of the certificates of the authorities that it knows.
	Authorities string `json:"authorities"`
	Uplink      Uplink `json:"uplink,omitzero"`
}

// Uplink has what the pod networks of other machines must know of one, as in its Peer.
// Fields that are not set say nothing.
type Uplink struct {
	MTU          int32  `json:"mtu,omitempty"`
	WireGuardKey string `json:"wireGuardKey,omitempty"`
}

// Report has what has changed among the machines of the mesh since the last report of this
// connection; the first one has all of them.
type Report struct {
	Changed []Peer        `json:"changed,omitempty"`
	Gone    []member.Name `json:"gone,omitempty"`
	// Authorities is a hash of the certificates of the mesh's authorities: a worker that
	// has others asks for the new ones.
	Authorities string `json:"authorities"`
	// Following says that the full peer follows a leader of the store: else it can change
	// nothing, and what it shows may be of the past.
	Following bool `json:"following"`
}

// Peer is one machine of the mesh as the reporting peer sees it.
type Peer struct {
	Name        member.Name     `json:"name"`
	ServerID    member.ServerID `json:"serverID"`
	Fingerprint string          `json:"fingerprint"`
	Addresses   []netip.Addr    `json:"addresses"`
	Port        uint16          `json:"port"`
	Zone        string          `json:"zone,omitempty"`
	Version     string          `json:"version,omitempty"`
	State       member.State    `json:"state"`
	PodCIDRs    []netip.Prefix  `json:"podCIDRs,omitempty"` // none: it runs no pods
	Worker      bool            `json:"worker,omitempty"`   // it serves no API
	Uplink      Uplink          `json:"uplink,omitzero"`
}

// maxMessage bounds what one end reads before a message ends: a report has some 300 bytes
// for each machine.
const maxMessage = 4 << 20

// Session is one end of a connection. Run must be called once, Send may be at any time.
type Session struct {
	conn  net.Conn
	mu    sync.Mutex // held while a message is written
	limit int
}

// NewSession makes the session of conn, which it closes when Run ends. Of a message it reads
// limit bytes at most; 0 means what a report needs.
func NewSession(conn net.Conn, limit int) *Session {
	if limit == 0 {
		limit = maxMessage
	}
	return &Session{conn: conn, limit: limit}
}

// Send writes m. It fails if the other end has taken nothing for too long.
func (s *Session) Send(m Message) error {
	raw, err := json.Marshal(m)
	if err != nil {
		return fmt.Errorf("encode message: %w", err)
	}
	return s.writeLine(raw)
}

func (s *Session) writeLine(line []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.conn.SetWriteDeadline(time.Now().Add(Silence)); err != nil {
		return fmt.Errorf("send message: %w", err)
	}
	if _, err := s.conn.Write(append(line, '\n')); err != nil {
		return fmt.Errorf("send message: %w", err)
	}
	return nil
}

// Close ends a session that does not run.
func (s *Session) Close() error { return s.conn.Close() }

// Run says each Beat that this end lives and calls receive for each message of the other,
// until ctx ends, receive fails, or the other end hangs up or falls silent. It returns why,
// nil if ctx has ended.
func (s *Session) Run(ctx context.Context, receive func(Message) error) error {
	stop := context.AfterFunc(ctx, func() { _ = s.conn.Close() })
	defer stop()
	beating, cancel := context.WithCancel(ctx)
	var beats sync.WaitGroup
	defer beats.Wait()
	defer cancel()
	defer func() { _ = s.conn.Close() }()
	beats.Go(func() { s.sendBeats(beating) })
	err := s.readMessages(receive)
	if ctx.Err() != nil {
		return nil // that closed the connection
	}
	return err
}

// sendBeats writes empty lines. One that cannot be written closes the connection.
func (s *Session) sendBeats(ctx context.Context) {
	tick := time.NewTicker(Beat)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if s.writeLine(nil) != nil {
				_ = s.conn.Close()
				return
			}
		}
	}
}

func (s *Session) readMessages(receive func(Message) error) error {
	lines := bufio.NewScanner(patientReader{s.conn})
	lines.Buffer(nil, s.limit)
	for lines.Scan() {
		if len(lines.Bytes()) == 0 {
			continue
		}
		var m Message
		if err := json.Unmarshal(lines.Bytes(), &m); err != nil {
			return fmt.Errorf("decode message: %w", err)
		}
		if err := receive(m); err != nil {
			return err
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("read message: %w", err)
	}
	return ErrHungUp
}

// ErrHungUp says that the other end has closed the connection.
var ErrHungUp = errors.New("the other end closed the connection")

// patientReader waits for Silence at most before each read.
type patientReader struct{ net.Conn }

func (r patientReader) Read(b []byte) (int, error) {
	if err := r.SetReadDeadline(time.Now().Add(Silence)); err != nil {
		return 0, err
	}
	return r.Conn.Read(b)
}
