package announce_test

import (
	"testing"
	"testing/synctest"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver/storage/memstore"
	"skein.dev/skein/proxy/announce"
)

func TestASilentPeerIsSuspectBeforeGossipKnows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, gossip := memstore.New(), membertest.New("a", "b")
		view := announce.NewSuspicions(s, gossip)
		go func() { _ = view.Run(t.Context()) }()
		record := func(value string) {
			if _, err := s.Propose(t.Context(), store.Txn{Ops: []store.Op{{Key: silentKeys + "b", Value: []byte(value)}}}); err != nil {
				t.Fatal(err)
			}
		}
		for _, step := range []struct {
			do   func()
			want member.State
		}{
			{func() { record("2026-12-26T00:00:00Z") }, member.Suspect},
			{func() { gossip.SetState("b", member.Dead) }, member.Dead},
			{func() { gossip.SetState("b", member.Alive) }, member.Suspect},
			{func() { record("back") }, member.Alive},
		} {
			synctest.Wait()
			changed := view.Changed()
			step.do()
			<-changed
			if got := view.Peers(); got[0].State != member.Alive || got[1].State != step.want {
				t.Errorf("a is %s and b %s, want b %s", got[0].State, got[1].State, step.want)
			}
		}
	})
}
