package announce_test

import (
	"net"
	"net/netip"
	"testing"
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

// withLoopback is a membership in which all peers are at the loopback address.
type withLoopback struct{ member.View }

func (v withLoopback) Peers() []member.Peer {
	all := v.View.Peers()
	for i := range all {
		all[i].Addresses = []netip.Addr{netip.MustParseAddr("127.0.0.1")}
	}
	return all
}

func TestTheLeaderTakesTheAddressOfASilentPeer(t *testing.T) {
	for rule, tt := range map[string]struct {
		leads, listens bool
		want           member.Name
	}{
		"though its Node is Ready":                   {leads: true, want: "a"},
		"not of one that is only too busy to report": {leads: true, listens: true, want: "b"},
		"no other peer does":                         {want: "b"},
	} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			port, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer port.Close()
			number := netip.MustParseAddrPort(port.Addr().String()).Port()
			if !tt.listens {
				number = 1 // tcpmux, which nobody serves
			}
			s := memstore.New()
			if _, err := s.Propose(t.Context(), store.Txn{Ops: []store.Op{
				{Key: setting.Key(setting.VIP), Value: []byte(address.String())},
				{Key: "/skein/address-owners/" + address.String(), Value: []byte("b")},
			}}); err != nil {
				t.Fatal(err)
			}
			all, asked := newInformers(), make(chan struct{}, 1)
			a, err := announce.New(announce.Config{
				Kit: newKit("a", all), Store: s, View: withLoopback{membertest.New("a", "b")}, Port: number,
				Contacts: func() (map[member.Name]time.Time, bool) {
					select {
					case asked <- struct{}{}:
					default:
					}
					return map[member.Name]time.Time{"b": {}}, tt.leads
				},
			})
			if err != nil {
				t.Fatal(err)
			}
			all.Start(t.Context().Done())
			ended, apart := make(chan error, 1), nstest.New(t) // in which it announces to nobody
			go func() { ended <- ns.Do(apart.Path, func() error { return a.Run(t.Context()) }) }()
			t.Cleanup(func() { <-ended })
			if tt.want == "b" {
				for range 10 { // by then it has probed several times
					<-asked
				}
			}
			for began := time.Now(); announce.FindOwner(s.Local(), address) != tt.want; time.Sleep(10 * time.Millisecond) {
				if tt.want == "b" || time.Since(began) > 20*time.Second {
					t.Fatalf("the address is %q's, want %s's", announce.FindOwner(s.Local(), address), tt.want)
				}
			}
		})
	}
}
