package logs

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"time"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/member"
	"skein.dev/skein/logs/query"
	"skein.dev/skein/logs/record"
	"skein.dev/skein/logs/store"
)

const (
	// searchPath takes a query.Query as JSON.
	searchPath = NodePath + "search"
	// maxScans bounds the searches that one machine works on, scanWithin each of them, with its wait.
	maxScans   = 2
	scanWithin = 8 * time.Second
)

// answer is what a machine says to another: flags, a cursor, and lines in one compressed frame.
type answer struct {
	lines      *record.Batch
	cursor     uint64 // of a copy's next lines
	more       bool   // lines are left out for the size
	incomplete bool   // not all was searched
}

const (
	flagMore = 1 << iota
	flagIncomplete
)

func (a answer) encode(codec *record.Codec) []byte {
	var flags uint64
	if a.more {
		flags |= flagMore
	}
	if a.incomplete {
		flags |= flagIncomplete
	}
	data := binary.AppendUvarint(binary.AppendUvarint(nil, flags), a.cursor)
	if a.lines.Len() == 0 {
		return data // an idle peer needs no encoder
	}
	return codec.Compress(data, a.lines.Marshal())
}

func decodeAnswer(codec *record.Codec, data []byte) (answer, error) {
	r := record.Reader{Data: data}
	flags := r.ReadUint()
	a := answer{lines: &record.Batch{}, cursor: r.ReadUint(), more: flags&flagMore != 0, incomplete: flags&flagIncomplete != 0}
	if len(r.Data) == 0 {
		return a, r.Err
	}
	raw, err := codec.Decompress(nil, r.Data, history.MaxAnswer)
	if err == nil {
		a.lines, err = record.Unmarshal(raw)
	}
	return a, err
}

// mayTellOf reports whether a machine is believed about a stream.
func mayTellOf(from member.Peer, s *record.Stream) bool {
	return !from.Worker || s.Source == logsearch.Container && s.Node == string(from.Name)
}

// answerSearch searches this machine's store. When its time is over it answers with what it has.
func (r *Recorder) answerSearch(ctx context.Context, s *store.Store, question []byte) (answer, error) {
	var q query.Query
	if err := json.Unmarshal(question, &q); err != nil {
		return answer{}, fmt.Errorf("read the query: %w", err)
	}
	if r.cfg.Mesh == nil { // a worker may have been a full peer, and still have what it is not believed about
		q.Grants = map[logsearch.Source]query.Grant{logsearch.Container: q.Grants[logsearch.Container]}
		q.Node = cmp.Or(q.Node, string(r.cfg.Self))
	}
	plan, err := query.Compile(q)
	if err != nil {
		return answer{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, scanWithin)
	defer cancel()
	select {
	case r.scans <- struct{}{}:
		defer func() { <-r.scans }()
	case <-ctx.Done():
		return answer{lines: &record.Batch{}, incomplete: true}, nil
	}
	result := plan.NewResult()
	a := answer{incomplete: s.Search(ctx, plan, result) != nil}
	a.lines, a.more = result.Finish()
	return a, nil
}
