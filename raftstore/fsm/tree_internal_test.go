package fsm

import (
	"fmt"
	"testing"

	"skein.dev/skein/api/store"
)

func (n *node) depth() int {
	if n == nil {
		return 0
	}
	return 1 + max(n.left.depth(), n.right.depth())
}

func TestTreeStaysShallow(t *testing.T) {
	var n *node
	for i := range 1 << 14 { // ascending keys: the worst case of a tree without balance
		n = n.withKey(&store.KeyValue{Key: fmt.Sprintf("%06d", i)})
	}
	if got := n.depth(); got > 30 {
		t.Errorf("depth %d of %d keys", got, n.keyCount())
	}
	for i := range 1 << 13 {
		n = n.withoutKey(fmt.Sprintf("%06d", i))
	}
	if got := n.depth(); got > 28 {
		t.Errorf("depth %d of %d keys after deletes", got, n.keyCount())
	}
}

func TestTreeKnowsItsSizeHoweverItWasMade(t *testing.T) {
	var n *node
	for i := range 3000 { // a key is created, replaced and removed several times
		if key := fmt.Sprintf("%04d", i*7%101); i%5 == 0 && n.findKey(key) != nil {
			n = n.withoutKey(key)
		} else {
			n = n.withKey(&store.KeyValue{Key: key, Value: make([]byte, i%40*unitBytes+unitBytes-len(key))})
		}
		var all []*store.KeyValue
		want := int64(0)
		for e := range (View{root: n}).Ascend("", "") {
			all, want = append(all, e), want+int64(max(len(e.Key)+len(e.Value), leastBytes))
		}
		if got, restored := (View{root: n}).Size(), (View{root: buildTree(all)}).Size(); got != want || restored != want {
			t.Fatalf("after %d writes: got %d bytes, from a snapshot %d, want %d", i+1, got, restored, want)
		}
	}
}
