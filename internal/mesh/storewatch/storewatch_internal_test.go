package storewatch

import (
	"testing"
	"testing/synctest"

	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver/storage/memstore"
)

func TestOnlyKeysWithThePrefixSignal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := memstore.New()
		changed, stop := Start(t.Context(), s, "/a/")
		defer stop()
		<-changed
		for key, want := range map[string]int{"/b/1": 0, "/a/1": 1} {
			if _, err := s.Propose(t.Context(), store.Txn{Ops: []store.Op{{Key: key, Value: []byte("x")}}}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if got := len(changed); got != want {
				t.Errorf("%d signals after a write of %s, want %d", got, key, want)
			} else if got > 0 {
				<-changed
			}
		}
	})
}
