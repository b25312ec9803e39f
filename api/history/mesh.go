// Package history is what the stores of figures and of logs share: each machine records what
// happens on itself, one full peer keeps a copy of that, and any full peer asks all.
//
// Its invariant: nothing of it goes through raft, and nothing is sent to a worker but questions.
package history

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"

	"skein.dev/skein/api/member"
)

// Path is below which the node API serves history. All requests are POSTs: a user needs the
// right to create nodes/proxy, which also opens a shell in the node's pods.
const Path = "/history/"

// ErrNotKept says that a machine keeps no history of the kind that was asked for.
var ErrNotKept = errors.New("the machine does not store this history")

// maxAsked is how many machines one question is put to at the same time.
const maxAsked = 32

// Mesh is a full peer's access to the history of all machines. It is safe for concurrent use.
type Mesh struct {
	Self member.Name
	View member.View
	// HasNode reports whether a peer runs pods, and so has a node API and a history.
	HasNode func(member.Name) bool
	// Copies is 2 if the history of a machine is kept on a second one, else 1.
	Copies int
	// Transport sends a request to the node API of the peer that its URL names as host.
	Transport http.RoundTripper
	Log       *slog.Logger
}

// Ask posts body to a path of one machine's node API. The caller closes the answer, and bounds
// what it reads: a worker is not trusted. Any status but 200 is an error; 404, by which a machine
// says that it keeps no such history, is [ErrNotKept].
func (m *Mesh) Ask(ctx context.Context, machine member.Name, path string, body []byte) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+string(machine)+path, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("ask %s: %w", machine, err)
	}
	req.Header["Idempotency-Key"] = nil // net/http then repeats it if an idle connection was closed; it is not sent
	resp, err := m.Transport.RoundTrip(req)
	if err != nil {
		return nil, fmt.Errorf("ask %s: %w", machine, err)
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer func() { _ = resp.Body.Close() }() // only read
	if resp.StatusCode == http.StatusNotFound {
		return nil, ErrNotKept
	}
	reason, _ := io.ReadAll(io.LimitReader(resp.Body, 512))
	return nil, fmt.Errorf("ask %s: status %d: %s", machine, resp.StatusCode, strings.TrimSpace(string(reason)))
}

// Failure says why a machine has given no answer, or a part of one.
type Failure struct {
	Machine member.Name
	Err     error
}

// Gather puts a question to all machines, this one too, and calls read with each answer, from
// several goroutines at once. Each answers for itself and for the copies that it keeps, so the
// caller sees most things twice. A worker keeps no copies: whatever it says is about itself.
// Gather returns who has not answered, sorted by name, the dead included; ctx bounds the wait.
func (m *Mesh) Gather(ctx context.Context, path string, question []byte, read func(from member.Peer, answer io.Reader) error) []Failure {
	peers := slices.DeleteFunc(m.View.Peers(), func(p member.Peer) bool { return !m.HasNode(p.Name) })
	errs := make([]error, len(peers))
	slots := make(chan struct{}, maxAsked)
	var asking sync.WaitGroup
	for i, p := range peers {
		if !mayAnswer(p) {
			errs[i] = fmt.Errorf("%s is %s", p.Name, strings.ToLower(string(p.State)))
			continue
		}
		slots <- struct{}{}
		asking.Go(func() {
			defer func() { <-slots }()
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			asking.Go(func() { m.cancelAtLoss(ctx, p.Name, cancel) })
			errs[i] = m.askAndRead(ctx, p.Name, path, question, func(answer io.Reader) error { return read(p, answer) })
		})
	}
	asking.Wait()
	var failures []Failure
	for i, err := range errs {
		if err != nil && !errors.Is(err, ErrNotKept) {
			failures = append(failures, Failure{peers[i].Name, err})
		}
	}
	return failures
}

// cancelAtLoss calls cancel when a machine is known not to answer, unless ctx ends before. A
// question on an open connection to one that has died would wait for all of its time.
func (m *Mesh) cancelAtLoss(ctx context.Context, machine member.Name, cancel func()) {
	for ctx.Err() == nil {
		changed := m.View.Changed()
		if p := member.Find(m.View.Peers(), string(machine)); p == nil || !mayAnswer(*p) {
			cancel()
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func (m *Mesh) askAndRead(ctx context.Context, machine member.Name, path string, body []byte, read func(io.Reader) error) error {
	answer, err := m.Ask(ctx, machine, path, body)
	if err != nil {
		return err
	}
	defer func() { _ = answer.Close() }() // only read
	return read(answer)
}

func mayAnswer(p member.Peer) bool { return p.State == member.Alive || p.State == member.Suspect }

// ChooseHolder returns which of the candidates keeps the copy of a machine's history, empty if
// none can. It is a full peer that answers, in another zone if there is one. The choice is by
// rendezvous hashing (Thaler and Ravishankar, 1998): a peer that comes or goes moves few copies.
func ChooseHolder(source member.Peer, candidates []member.Peer) member.Name {
	var holder member.Name
	var best []byte
	for _, p := range candidates {
		if p.Worker || p.Name == source.Name || !mayAnswer(p) {
			continue
		}
		hash := sha256.Sum256([]byte(source.Name + "/" + p.Name))
		score := append([]byte{0}, hash[:]...)
		if p.Zone != source.Zone {
			score[0] = 1
		}
		if bytes.Compare(score, best) > 0 {
			holder, best = p.Name, score
		}
	}
	return holder
}
