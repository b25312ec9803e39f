package announce_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver/storage/memstore"
	"skein.dev/skein/network/ns"
	"skein.dev/skein/network/nstest"
	"skein.dev/skein/proxy/announce"
)

const silentKeys = announce.OwnerKeys + "silent/"

// cutStore is a store whose reads wait until the time of readsFrom. Its writes go through, as those
// do in the end that a leader has proposed while it was cut off for a moment.
type cutStore struct {
	announce.Store

	readsFrom time.Time
}

func (s *cutStore) Current(ctx context.Context) (store.View, error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(time.Until(s.readsFrom)):
		return s.Store.Current(ctx)
	}
}

// newOwnedStore returns a store by which b answers for the virtual address.
func newOwnedStore(t *testing.T, more ...store.Op) announce.Store {
	t.Helper()
	s := memstore.New()
	if _, err := s.Propose(t.Context(), store.Txn{Ops: append(more,
		store.Op{Key: setting.Key(setting.VIP), Value: []byte(address.String())},
		store.Op{Key: announce.OwnerKeys + address.String(), Value: []byte("b")},
	)}); err != nil {
		t.Fatal(err)
	}
	return s
}

// startJudge runs the announcer of a peer without a Node until the test ends. It answers for
// nothing, and so opens no socket.
func startJudge(t *testing.T, c announce.Config) {
	t.Helper()
	all := newInformers()
	c.Kit, c.View = newKit("judge", all), membertest.New("a", "b", "judge")
	a, err := announce.New(c)
	if err != nil {
		t.Fatal(err)
	}
	all.Start(t.Context().Done())
	ended := make(chan error, 1)
	go func() { ended <- a.Run(t.Context()) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
		all.Shutdown()
	})
}

func TestWhomTheLeaderRecordsAsSilent(t *testing.T) {
	const never, port = time.Hour, "192.0.2.2:7443"
	for rule, tt := range map[string]struct {
		peer member.Name // b is the owner
		// From when on its messages come, its reads, and connections to it; and the leader's own reads succeed.
		heard, reads, listens, ownReads time.Duration
		frozen, follows                 bool
		within                          time.Duration // 0: it is not recorded
	}{
		"not an owner that is well":                         {peer: "b"},
		"not a peer that owns nothing and so reads nothing": {peer: "a", reads: never},
		"an owner that takes no connection":                 {peer: "b", heard: never, reads: never, listens: never, within: time.Second},
		"no follower records it":                            {peer: "b", heard: never, reads: never, listens: never, follows: true},
		"not an owner that is busy for a while":             {peer: "b", heard: 3 * time.Second, reads: 3 * time.Second},
		"an owner that takes connections and says nothing":  {peer: "b", heard: never, reads: never, within: 5 * time.Second},
		"an owner that reports and does not read":           {peer: "b", reads: never, within: 5 * time.Second},
		"an owner whose replica stands still":               {peer: "b", frozen: true, within: 5 * time.Second},
		"a successor that takes connections, says nothing":  {peer: "a", heard: never, reads: never, within: 5 * time.Second},
		"nobody after the leader was cut off itself": {
			peer: "b", heard: 2 * time.Second, reads: 2 * time.Second, listens: 900 * time.Millisecond, ownReads: 900 * time.Millisecond,
		},
	} {
		t.Run(rule, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, s := time.Now(), &cutStore{newOwnedStore(t), time.Now().Add(tt.ownReads)}
				nowIfAfter := func(d time.Duration) time.Time {
					if time.Since(began) < d {
						return time.Time{}
					}
					return time.Now()
				}
				var dials atomic.Int64
				startJudge(t, announce.Config{
					Store: s,
					Contacts: func() (map[member.Name]member.Contact, bool) {
						c := member.Contact{Address: port, Heard: nowIfAfter(tt.heard), Read: nowIfAfter(tt.reads), Frozen: tt.frozen}
						return map[member.Name]member.Contact{tt.peer: c}, !tt.follows
					},
					Dial: func(ctx context.Context, _, to string) (net.Conn, error) {
						if dials.Add(1); to != port || time.Since(began) < tt.listens {
							<-ctx.Done()
							return nil, ctx.Err()
						}
						c, _ := net.Pipe()
						return c, nil
					},
				})
				isSilent := func() bool { synctest.Wait(); return s.Local().Get(silentKeys+string(tt.peer)) != nil }
				time.Sleep(tt.within)
				if tt.within > 0 && !isSilent() {
					t.Fatalf("it is not on record after %v", tt.within)
				}
				before := dials.Load()
				time.Sleep(time.Minute)
				if got := isSilent(); got != (tt.within > 0) || got && dials.Load() != before {
					t.Errorf("on record a minute later: %t, after %d more probes", got, dials.Load()-before)
				}
			})
		})
	}
}

func TestASilentPeerIsBackOnlyOnceItCanRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const key = silentKeys + "judge"
		s := &cutStore{newOwnedStore(t, store.Op{Key: key, Value: []byte("silent")}), time.Now().Add(time.Minute)}
		startJudge(t, announce.Config{Store: s, Contacts: func() (map[member.Name]member.Contact, bool) { return nil, false }})
		for _, step := range []struct {
			after time.Duration
			want  string
		}{{59 * time.Second, "silent"}, {10 * time.Second, "back"}, {2 * time.Second, ""}} {
			time.Sleep(step.after)
			got := ""
			if kv := s.Local().Get(key); kv != nil {
				got = string(kv.Value)
			}
			if got != step.want {
				t.Errorf("after %v more its record is %q, want %q", step.after, got, step.want)
			}
		}
	})
}

func TestASilentPeerIsBackThoughNoAddressIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const key = silentKeys + "judge"
		s := memstore.New()
		if _, err := s.Propose(t.Context(), store.Txn{Ops: []store.Op{{Key: key, Value: []byte("silent")}}}); err != nil {
			t.Fatal(err)
		}
		startJudge(t, announce.Config{Store: s, Contacts: func() (map[member.Name]member.Contact, bool) { return nil, false }})
		time.Sleep(time.Minute)
		if kv := s.Local().Get(key); kv != nil {
			t.Errorf("its record is %q", kv.Value)
		}
	})
}

func TestTheAddressOfASilentPeerIsTakenThoughItsNodeIsReady(t *testing.T) {
	s, all := newOwnedStore(t), newInformers()
	a, err := announce.New(announce.Config{
		Kit: newKit("a", all), Store: s, View: membertest.New("a", "b"),
		Contacts: func() (map[member.Name]member.Contact, bool) {
			return map[member.Name]member.Contact{"b": {Address: "127.0.0.1:1"}}, true // tcpmux, which nobody serves
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	all.Start(t.Context().Done())
	ended, apart := make(chan error, 1), nstest.New(t) // in which it announces to nobody
	go func() { ended <- ns.Do(apart.Path, func() error { return a.Run(t.Context()) }) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	for began := time.Now(); announce.FindOwner(s.Local(), address) != "a"; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatalf("the address is %q's, want a's", announce.FindOwner(s.Local(), address))
		}
	}
	if record := string(s.Local().Get(announce.OwnerKeys + address.String()).Value); !strings.HasSuffix(record, " lease=2s") {
		t.Errorf("the record is %q, want the lease of b's older program in it", record)
	}
}
