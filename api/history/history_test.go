package history_test

import (
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/history/historytest"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
)

func TestACopyIsKeptByAFullPeerThatAnswers(t *testing.T) {
	source := member.Peer{Name: "a", Zone: "east", State: member.Alive}
	for name, c := range map[string]struct {
		others []member.Peer
		want   member.Name
	}{
		"not by itself":   {},
		"not by a worker": {others: []member.Peer{{Name: "w", Worker: true, State: member.Alive}}},
		"not by the dead": {others: []member.Peer{{Name: "b", State: member.Dead}, {Name: "c", State: member.Alive}}, want: "c"},
		"in another zone": {others: []member.Peer{
			{Name: "b", Zone: "east", State: member.Alive}, {Name: "c", Zone: "west", State: member.Alive}, {Name: "d", Zone: "east", State: member.Alive},
		}, want: "c"},
	} {
		if got := history.ChooseHolder(source, append(c.others, source)); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func answerWith(text string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) })
}

func TestGatherNamesWhoHasNotAnswered(t *testing.T) {
	var network historytest.Network
	view := membertest.New("a", "dead", "off", "refuses")
	view.SetState("dead", member.Dead)
	network.Serve("a", answerWith("of a"))
	network.Serve("dead", answerWith("of the dead"))
	network.Serve("off", http.NotFoundHandler())
	var answers []string
	var missing []member.Name
	for _, f := range network.Mesh("a", view).Gather(t.Context(), history.Path+"x", nil, func(_ member.Peer, r io.Reader) error {
		answer, err := io.ReadAll(r)
		answers = append(answers, string(answer))
		return err
	}) {
		missing = append(missing, f.Machine)
	}
	if !slices.Equal(answers, []string{"of a"}) || !slices.Equal(missing, []member.Name{"dead", "refuses"}) {
		t.Errorf("got answers %q, and none of %q", answers, missing)
	}
}

func TestGatherDoesNotWaitForAMachineThatDiesMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var network historytest.Network
		view := membertest.New("a")
		network.Serve("a", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			view.SetState("a", member.Dead)
			<-r.Context().Done()
			w.WriteHeader(http.StatusGatewayTimeout)
		}))
		if got := network.Mesh("a", view).Gather(t.Context(), history.Path+"x", nil, nil); len(got) != 1 {
			t.Errorf("got failures %v", got)
		}
	})
}

// greedySink always wants more, and counts what it gets.
type greedySink struct {
	mu      sync.Mutex
	answers map[member.Name]int
}

func (*greedySink) Cursor(member.Name) []byte { return nil }

func (s *greedySink) Receive(source member.Name, _ []byte) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answers[source]++
	return true, nil
}

func TestTheTrafficOfCopiesIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var network historytest.Network
		view := membertest.New()
		view.Set(member.Peer{Name: "a", State: member.Alive}, member.Peer{Name: "endless", Worker: true, State: member.Alive},
			member.Peer{Name: "huge", Worker: true, State: member.Alive})
		network.Serve("endless", answerWith("more"))
		network.Serve("huge", answerWith(string(make([]byte, history.MaxAnswer+1))))
		sink, alone := &greedySink{answers: map[member.Name]int{}}, network.Mesh("a", view)
		alone.Copies = 1
		go alone.Copy(t.Context(), history.Path+"x", sink)
		go network.Mesh("a", view).Copy(t.Context(), history.Path+"x", sink)
		time.Sleep(time.Minute + time.Second)
		sink.mu.Lock()
		defer sink.mu.Unlock()
		if diff := cmp.Diff(map[member.Name]int{"endless": 12}, sink.answers); diff != "" {
			t.Error(diff)
		}
	})
}

func TestAMachineThatFloodsPushesOutOnlyItsOwnBlocks(t *testing.T) {
	path, now := t.TempDir(), time.Now().UnixMilli()
	limits := history.Limits{MaxBytes: 300, MaxAge: time.Hour}
	dir, err := history.OpenDir(path, limits)
	if err != nil {
		t.Fatal(err)
	}
	for i, source := range []member.Name{"quiet", "loud", "loud", "loud", "loud"} {
		if _, err := dir.Write(source, now+int64(i), now+int64(i), make([]byte, 100)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := dir.Write("old", -1, now-2*time.Hour.Milliseconds(), nil); err != nil {
		t.Fatal(err)
	}
	if _, err := dir.Write("../out", now, now, nil); err == nil {
		t.Error("a block was written outside")
	}
	part := filepath.Join(path, "loud", ".1_2_00000003.block.123")
	if err := os.WriteFile(part, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if dir, err = history.OpenDir(path, limits); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, b := range dir.List(math.MinInt64, math.MaxInt64) {
		got = append(got, fmt.Sprint(b.Source, " ", b.MaxTime-now, " ", b.Size))
	}
	if diff := cmp.Diff([]string{"quiet 0 100", "loud 3 100", "loud 4 100"}, got); diff != "" {
		t.Error(diff)
	}
	if _, err := os.Stat(part); err == nil {
		t.Error("what a write has left that was cut off is still there")
	}
}
