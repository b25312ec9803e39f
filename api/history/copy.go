package history

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
)

const (
	// CopyEvery is the pause between two fetches of what a machine has recorded.
	CopyEvery = 20 * time.Second
	// MaxAnswer bounds in bytes what a machine hands over at once.
	MaxAnswer = 4 << 20
	// maxFetches bounds the answers of one machine in one round, and so its traffic: 50 MB a minute.
	maxFetches = 4
)

// Sink keeps copies of other machines' history. Calls for different machines may overlap.
type Sink interface {
	// Cursor returns the question for what the machine has recorded since the last Receive.
	Cursor(source member.Name) []byte
	// Receive takes the answer to that question, and reports whether the machine has more. The
	// answer is not to be trusted: it may be anything, and says nothing about another machine.
	Receive(source member.Name, answer []byte) (more bool, err error)
}

// Copy fetches into sink, from a path of their node APIs, what the machines record whose copy
// this peer keeps, until ctx ends. A machine that fails is logged once, and asked again.
func (m *Mesh) Copy(ctx context.Context, path string, sink Sink) {
	failing := map[member.Name]bool{}
	for m.Copies > 1 && sleep.For(ctx, CopyEvery) == nil {
		sources := m.listSources()
		errs := make([]error, len(sources))
		var fetching sync.WaitGroup
		for i, source := range sources {
			fetching.Go(func() { errs[i] = m.fetchCopy(ctx, source, path, sink) })
		}
		fetching.Wait()
		before := failing
		failing = map[member.Name]bool{}
		for i, err := range errs {
			if err == nil || errors.Is(err, ErrNotKept) || ctx.Err() != nil {
				continue
			}
			if failing[sources[i]] = true; !before[sources[i]] {
				m.Log.WarnContext(ctx, "replication of a machine's history is falling behind", "peer", sources[i], "path", path, "err", err)
			}
		}
	}
	<-ctx.Done()
}

// listSources returns the machines whose copy this peer keeps now.
func (m *Mesh) listSources() []member.Name {
	peers := slices.DeleteFunc(m.View.Peers(), func(p member.Peer) bool { return !m.HasNode(p.Name) })
	holders := slices.DeleteFunc(slices.Clone(peers), func(p member.Peer) bool { return p.Worker })
	var sources []member.Name
	for _, p := range peers {
		if mayAnswer(p) && ChooseHolder(p, holders) == m.Self {
			sources = append(sources, p.Name)
		}
	}
	return sources
}

// fetchCopy brings the copy of one machine up to date, as far as one round allows.
func (m *Mesh) fetchCopy(ctx context.Context, source member.Name, path string, sink Sink) error {
	ctx, cancel := context.WithTimeout(ctx, CopyEvery/2) // one that hangs holds up the next round of all
	defer cancel()
	more := true
	for n := 0; more && n < maxFetches; n++ {
		if err := m.askAndRead(ctx, source, path, sink.Cursor(source), func(r io.Reader) error {
			answer, err := io.ReadAll(io.LimitReader(r, MaxAnswer+1))
			if err != nil {
				return err
			}
			if len(answer) > MaxAnswer {
				return errors.New("the response is too large")
			}
			more, err = sink.Receive(source, answer)
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}
