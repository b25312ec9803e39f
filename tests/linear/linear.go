// Package linear records what clients of the mesh's store saw, and checks that one order of
// all operations explains it.
//
// Its invariant: an operation whose outcome is not known may have taken effect at any later
// time, or never; all others took effect between call and return.
package linear

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// Kind is what an operation does to one key.
type Kind string

// The kinds of operations. Swap writes if the key has the value that was read.
const (
	Get  Kind = "get"
	Put  Kind = "put"
	Swap Kind = "swap"
)

// Input is the call of an operation. Values are unique, so that a value stands for its
// revision too; the empty one is that of no key.
type Input struct {
	Key  string
	Kind Kind
	From string // Swap: the value it replaces
	To   string // Put, Swap: the new value
}

// Output is the return of an operation.
type Output struct {
	Value   string // Get: the value read; Swap that was refused: what stood there
	Held    bool   // Swap: it has written
	Blind   bool   // Swap that was refused: nobody said what stood there
	Unknown bool   // whether it took effect is not known
}

// newModel describes the promise of the store for one key.
func newModel() porcupine.Model {
	return porcupine.Model{
		Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
			byKey := map[string][]porcupine.Operation{}
			var keys []string
			for _, op := range history {
				k := op.Input.(Input).Key
				if byKey[k] == nil {
					keys = append(keys, k)
				}
				byKey[k] = append(byKey[k], op)
			}
			slices.Sort(keys)
			var out [][]porcupine.Operation
			for _, k := range keys {
				out = append(out, byKey[k])
			}
			return out
		},
		Init:              func() any { return "" },
		Step:              applyOperation,
		DescribeOperation: func(in, out any) string { return fmt.Sprintf("%+v → %+v", in, out) },
	}
}

func applyOperation(state, in, out any) (bool, any) {
	now, i, o := state.(string), in.(Input), out.(Output)
	switch {
	case i.Kind == Get:
		return o.Value == now, now
	case i.Kind == Put:
		return true, i.To
	case o.Unknown && now == i.From:
		return true, i.To
	case o.Unknown:
		return true, now
	case o.Held:
		return now == i.From, i.To
	default:
		return now != i.From && (o.Blind || o.Value == now), now
	}
}

// History records operations with a clock of its own, which orders all of them. The zero
// value is ready; it is safe for concurrent use.
type History struct {
	mu      sync.Mutex // guards the fields below
	clock   int64
	ops     []porcupine.Operation
	unknown int
}

// Tick returns the time of a call.
func (h *History) Tick() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	return h.clock
}

// Add records the return of an operation that client began at call.
func (h *History) Add(client int, call int64, in Input, out Output) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	op := porcupine.Operation{ClientId: client, Input: in, Call: call, Output: out, Return: h.clock}
	if out.Unknown {
		h.unknown++
		op.Return = 1 << 40 // it may take effect at any time
	}
	h.ops = append(h.ops, op)
}

// Count returns how many operations there are, and of how many the outcome is unknown.
func (h *History) Count() (all, unknown int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.ops), h.unknown
}

// Check looks for an order that explains what all clients saw. It fails if there is none,
// or if none was found within the time; 0 takes as long as it needs.
func (h *History) Check(within time.Duration) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, ops := range newModel().Partition(h.ops) {
		one := newModel()
		one.Partition = nil
		switch porcupine.CheckOperationsTimeout(one, ops, within) {
		case porcupine.Ok:
		case porcupine.Unknown:
			return fmt.Errorf("key %s: no order was found for %d operations within %v", ops[0].Input.(Input).Key, len(ops), within)
		default:
			return fmt.Errorf("key %s: no order explains these %d operations:\n%s", ops[0].Input.(Input).Key, len(ops), describeOperations(ops))
		}
	}
	return nil
}

// describeOperations lists operations by their calls.
func describeOperations(ops []porcupine.Operation) string {
	var text strings.Builder
	for _, op := range slices.SortedFunc(slices.Values(ops), func(a, b porcupine.Operation) int { return int(a.Call - b.Call) }) {
		_, _ = fmt.Fprintf(&text, "  %6d–%-6d client %d: %+v → %+v\n", op.Call, min(op.Return, 999999), op.ClientId, op.Input, op.Output)
	}
	return text.String()
}
