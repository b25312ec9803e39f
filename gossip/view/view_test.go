package view_test

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"skein.dev/skein/api/member"
	"skein.dev/skein/gossip/view"
)

var epoch = time.Date(2026, 11, 21, 0, 0, 0, 0, time.UTC)

func peer(name, boot string) view.Member {
	return view.Member{
		Name: member.Name(name), ServerID: member.ServerID("srv-" + name),
		Addresses: []netip.Addr{netip.MustParseAddr("198.18.0.1")}, Port: 6443, Boot: boot,
	}
}

// script drives a machine and keeps its clock.
type script struct {
	t    *testing.T
	m    *view.Machine
	now  time.Time
	plan view.Plan // of the last step
	open map[member.Name]uint64
}

func begin(t *testing.T) *script {
	t.Helper()
	return &script{t: t, m: view.New(peer("n1", "b1"), view.Timing{}, epoch), now: epoch, open: make(map[member.Name]uint64)}
}

func (s *script) step(ev view.Event) *script {
	s.t.Helper()
	if p, ok := ev.(view.Probed); ok {
		p.Round = s.open[p.Name]
		ev = p
	}
	s.plan = s.m.Step(ev, s.now)
	for _, p := range s.plan.Probe {
		s.open[p.Name] = p.Round
	}
	return s
}

// wait lets time pass as the shell does: a tick whenever the machine asks for one.
func (s *script) wait(d time.Duration) (probed []member.Name) {
	s.t.Helper()
	end := s.now.Add(d)
	for {
		next := s.m.Next()
		if next.IsZero() || next.After(end) {
			s.now = end
			return probed
		}
		if next.After(s.now) {
			s.now = next
		}
		s.step(view.Ticked{})
		for _, p := range s.plan.Probe {
			probed = append(probed, p.Name)
		}
		if !s.m.Next().IsZero() && !s.m.Next().After(s.now) {
			s.t.Fatalf("machine asks for the same tick again at %v", s.now.Sub(epoch))
		}
	}
}

func (s *script) is(name string, want member.State) {
	s.t.Helper()
	for _, p := range s.m.Peers() {
		if p.Name == member.Name(name) {
			if p.State != want {
				s.t.Fatalf("%s is %s, want %s", name, p.State, want)
			}
			return
		}
	}
	if want != "" {
		s.t.Fatalf("%s is out of sight, want %s", name, want)
	}
}

func (s *script) probes(names ...string) {
	s.t.Helper()
	var got []string
	for _, m := range s.plan.Probe {
		got = append(got, string(m.Name))
	}
	if fmt.Sprint(got) != fmt.Sprint(names) {
		s.t.Fatalf("probes %v, want %v", got, names)
	}
}

func nobody(name string) view.Probed { return view.Probed{Name: member.Name(name)} }

func guardOnly(name string) view.Probed { return view.Probed{Name: member.Name(name), Guard: true} }

func answers(name string) view.Probed {
	return view.Probed{Name: member.Name(name), Daemon: true, Guard: true}
}

func TestLostPeerIsDeadOnlyAfterTwoProbesReachedNobody(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")})
	s.is("n2", member.Alive)
	s.step(view.Lost{Name: "n2"}).probes("n2")
	s.is("n2", member.Suspect)
	s.step(nobody("n2"))
	s.is("n2", member.Suspect)
	if got := s.wait(time.Second); len(got) != 1 {
		t.Fatalf("second probe: %v", got)
	}
	s.step(nobody("n2"))
	s.is("n2", member.Dead)
}

func TestAnsweringPeerThatGossipLostIsAliveAndAskedBackIn(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")}).step(view.Lost{Name: "n2"}).step(answers("n2"))
	s.is("n2", member.Alive)
	if len(s.plan.Rejoin) != 1 {
		t.Fatal("nobody asked it back in")
	}
	if got := s.wait(5 * time.Second); len(got) == 0 {
		t.Fatal("nobody looks after it while gossip has lost it")
	}
}

func TestPeerWithALivingGuardIsRestartingNeverDead(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")}).step(view.Lost{Name: "n2"})
	s.step(guardOnly("n2"))
	s.is("n2", member.Restarting)
	changes := 0
	for range 120 {
		for _, name := range s.wait(time.Second) {
			s.step(guardOnly(string(name)))
		}
		if s.m.Peers()[1].Overdue(s.now) {
			changes++
		}
	}
	s.is("n2", member.Restarting)
	if changes < 80 || changes > 95 {
		t.Errorf("was overdue for %d of 120 seconds, want about 90", changes)
	}
	s.wait(time.Second)
	s.step(nobody("n2")) // now the machine goes too
	s.is("n2", member.Suspect)
	s.wait(time.Second)
	s.step(nobody("n2"))
	s.is("n2", member.Dead)
}

func TestOverdueRestartIsReportedOnce(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")}).step(view.Lost{Name: "n2"})
	s.step(guardOnly("n2"))
	s.now = s.now.Add(member.RestartGrace)
	if s.step(view.Ticked{}); !s.plan.Changed {
		t.Error("nobody was told")
	}
	if s.step(view.Ticked{}); s.plan.Changed {
		t.Error("told twice")
	}
}

func TestPlannedLeaveIsLeftAtOnceAndStays(t *testing.T) {
	s := begin(t).step(view.Recorded{Members: []view.Member{peer("n1", ""), peer("n2", "")}})
	s.step(view.Joined{Member: peer("n2", "b1")})
	s.step(view.Announced{Name: "n2", Boot: "b1", What: view.Leaving})
	s.is("n2", member.Left)
	s.step(view.Joined{Member: peer("n2", "b1")}) // gossip lags
	s.step(view.Lost{Name: "n2"})
	s.is("n2", member.Left)
	s.step(nobody("n2")).wait(time.Hour)
	s.step(nobody("n2")).is("n2", member.Left)
	s.step(view.Recorded{Members: []view.Member{peer("n1", "")}})
	s.wait(time.Hour)
	s.is("n2", "")
}

func TestAPeerThatLeftAndIsBackIsFoundWithoutGossip(t *testing.T) {
	s := begin(t).step(view.Recorded{Members: []view.Member{peer("n2", "")}}).step(view.Joined{Member: peer("n2", "b1")}).step(answers("n2"))
	s.step(view.Announced{Name: "n2", Boot: "b1", What: view.Leaving})
	if got := s.wait(5 * time.Second); len(got) != 1 {
		t.Fatalf("probed %v, want n2", got)
	}
	if s.step(answers("n2")); len(s.plan.Rejoin) != 1 {
		t.Errorf("rejoins %v, want n2", s.plan.Rejoin)
	}
	s.is("n2", member.Left) // the daemon that left answers too, for a moment
	s.wait(time.Minute)
	s.step(view.Probed{Name: "n2", Guard: true, Crashing: time.Second})
	s.step(view.Joined{Member: peer("n2", "b2")}).is("n2", member.Alive)
}

func TestNewStartOfAPeerThatSaidGoodbyeIsAlive(t *testing.T) {
	for _, what := range []view.Announcement{view.Leaving, view.Restarting} {
		s := begin(t).step(view.Joined{Member: peer("n2", "b1")})
		s.step(view.Announced{Name: "n2", Boot: "b1", What: what})
		s.step(view.Joined{Member: peer("n2", "b2")}).step(answers("n2"))
		s.is("n2", member.Alive)
		s.step(view.Announced{Name: "n2", Boot: "b1", What: view.Leaving}) // a late repetition
		s.is("n2", member.Alive)
	}
}

func TestGoodbyeThatOvertakesGossipStillCounts(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")})
	s.step(view.Announced{Name: "n2", Boot: "b2", What: view.Leaving}) // of a start not heard of yet
	s.is("n2", member.Alive)
	s.step(view.Joined{Member: peer("n2", "b2")})
	s.is("n2", member.Left)
}

func TestGoodbyeOfAStartThatOnlyAProbeHasFoundCounts(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")}).step(view.Lost{Name: "n2"})
	s.step(answers("n2")).is("n2", member.Alive)
	s.step(view.Announced{Name: "n2", Boot: "b2", What: view.Leaving})
	s.is("n2", member.Left)
}

// for d, every probe of n2 ends as ev says; the states passed through come back.
func (s *script) answer(d time.Duration, ev view.Probed) map[member.State]bool {
	seen := map[member.State]bool{}
	for end := s.now.Add(d); s.now.Before(end); {
		for range s.wait(250 * time.Millisecond) {
			s.step(ev)
		}
		seen[s.m.Peers()[1].State] = true
	}
	return seen
}

func refused(name string) view.Probed { return view.Probed{Name: member.Name(name), Refused: true} }

func TestPlannedStopIsRememberedWhileTheMachineRuns(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")})
	s.step(view.Announced{Name: "n2", Boot: "b1", What: view.Restarting})
	s.step(view.Lost{Name: "n2"})
	if seen := s.answer(member.StopGrace-time.Second, refused("n2")); len(seen) != 1 || !seen[member.Stopped] {
		t.Errorf("within the grace it was seen as %v", seen)
	}
	s.answer(5*time.Second, refused("n2"))
	s.is("n2", member.Dead)
}

func TestPlannedStopOfAMachineThatGoesOffIsConfirmedDead(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")})
	s.step(view.Announced{Name: "n2", Boot: "b1", What: view.Restarting})
	s.answer(5*time.Second, nobody("n2"))
	s.is("n2", member.Dead)
}

func TestStoppedPeerWhoseDaemonDoesNotComeBackIsOverdueAfterItsGrace(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")})
	s.step(view.Announced{Name: "n2", Boot: "b1", What: view.Restarting})
	s.answer(member.StopGrace-time.Second, guardOnly("n2"))
	s.is("n2", member.Stopped)
	s.answer(2*time.Second, guardOnly("n2"))
	if p := s.m.Peers()[1]; !p.Overdue(s.now) {
		t.Errorf("%s since %v is not overdue", p.State, s.now.Sub(p.Since))
	}
}

// A daemon that crashes every few seconds is always seen alive again by gossip.
func TestCrashLoopIsOverdueThoughTheDaemonAnswers(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")})
	s.step(view.Joined{Member: peer("n2", "b2")}).probes("n2")
	s.step(answers("n2"))
	s.is("n2", member.Alive) // one crash is an accident
	s.now = s.now.Add(10 * time.Second)
	s.step(view.Joined{Member: peer("n2", "b3")}).probes("n2")
	looping := answers("n2")
	looping.Crashing = 10 * time.Second
	s.step(looping)
	s.is("n2", member.Restarting)
	s.step(view.Joined{Member: peer("n2", "b4")}).probes("n2")
	s.step(looping)
	s.answer(20*time.Second, looping)
	s.is("n2", member.Restarting)
	if !s.m.Peers()[1].Overdue(s.now) {
		t.Error("30 s after its first crash it counts as ready")
	}
	s.answer(2*time.Second, answers("n2")) // its guard holds it for healthy
	s.is("n2", member.Alive)
}

func TestDoubtAloneNeverKills(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")})
	s.step(view.Doubted{Name: "n2"}).probes("n2")
	s.step(nobody("n2"))
	s.is("n2", member.Suspect)
	for range 10 {
		for _, name := range s.wait(time.Second) {
			s.step(nobody(string(name)))
		}
	}
	s.is("n2", member.Suspect) // others still hear it, so gossip holds it for alive
	s.step(view.Lost{Name: "n2"})
	s.wait(time.Second)
	s.step(nobody("n2"))
	s.is("n2", member.Dead)
}

func TestAnAnswerCountsWhateverThePeerSaidOfItself(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")}).step(view.Lost{Name: "n2"})
	s.step(nobody("n2")).wait(300 * time.Millisecond)
	s.step(view.Announced{Name: "n2", Boot: "b1", What: view.Leaving}).step(guardOnly("n2"))
	s.step(view.Announced{Name: "n2", Boot: "b1", What: view.Restarting}).wait(time.Second)
	s.step(nobody("n2")).is("n2", member.Stopped) // it is the first since that answer
}

func TestRecordedPeerThatIsNotSeenIsSoughtUntilItAnswers(t *testing.T) {
	s := begin(t).step(view.Recorded{Members: []view.Member{peer("n1", ""), peer("n2", "")}})
	s.is("n2", member.Suspect)
	s.probes("n2")
	s.step(nobody("n2"))
	probes := 0
	for range 60 {
		for _, name := range s.wait(time.Second) {
			probes++
			s.step(nobody(string(name)))
		}
	}
	s.is("n2", member.Dead)
	if probes < 12 || probes > 20 {
		t.Errorf("a dead peer was probed %d times a minute, want one in 5 s", probes)
	}
	for range 6 {
		for _, name := range s.wait(time.Second) {
			s.step(answers(string(name)))
			if len(s.plan.Rejoin) != 1 {
				t.Error("it answers and is not asked in")
			}
		}
	}
	s.is("n2", member.Alive)
}

func TestRemovedPeerGoesOutOfSightWhenItIsGone(t *testing.T) {
	both := view.Recorded{Members: []view.Member{peer("n1", ""), peer("n2", "")}}
	s := begin(t).step(both).step(nobody("n2"))
	s.wait(time.Second)
	s.step(nobody("n2"))
	s.is("n2", member.Dead)
	s.step(view.Recorded{Members: []view.Member{peer("n1", "")}})
	s.is("n2", "")
}

func TestNameWithANewDataDirectoryStartsAfresh(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")})
	s.step(view.Announced{Name: "n2", Boot: "b1", What: view.Leaving})
	fresh := peer("n2", "")
	fresh.ServerID = "srv-n2-again"
	s.step(view.Recorded{Members: []view.Member{fresh}})
	s.is("n2", member.Suspect)
}

func TestAPeerThatComesBackInAnotherRoleIsStoppedMeanwhile(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")})
	s.step(view.Announced{Name: "n2", Boot: "b1", What: view.Restarting}).step(view.Lost{Name: "n2", Boot: "b1"})
	worker := peer("n2", "")
	worker.ServerID, worker.Worker = "srv-n2-again", true
	s.step(view.Recorded{Members: []view.Member{worker}})
	s.is("n2", member.Stopped)
	if got := member.Find(s.m.Peers(), "n2"); got.ServerID != worker.ServerID || !got.Worker {
		t.Errorf("it is still %+v", got)
	}
	worker.Boot = "b2"
	s.step(view.Joined{Member: worker}).step(answers("n2"))
	s.is("n2", member.Alive)
	s.step(view.Lost{Name: "n2", Boot: "b1"}) // gossip is late
	s.is("n2", member.Alive)
	if probed := s.wait(time.Minute); len(probed) > 0 {
		t.Errorf("probed while it is connected: %v", probed)
	}
}

func TestQuietMeshNeedsNoTimer(t *testing.T) {
	s := begin(t).step(view.Recorded{Members: []view.Member{peer("n1", ""), peer("n2", "")}})
	s.step(answers("n2")).step(view.Joined{Member: peer("n2", "b1")})
	if next := s.m.Next(); !next.IsZero() {
		t.Errorf("wants a tick at %v", next.Sub(epoch))
	}
}

func TestAnswerOfAnEarlierProbeCountsForNothing(t *testing.T) {
	both := view.Recorded{Members: []view.Member{peer("n1", ""), peer("n2", "")}}
	s := begin(t).step(both) // probe 1 is under way
	s.step(view.Recorded{Members: []view.Member{peer("n1", "")}}).step(both)
	s.probes("n2") // probe 2
	s.plan = s.m.Step(view.Probed{Name: "n2", Round: 1, Daemon: true}, s.now)
	s.is("n2", member.Suspect)
	s.step(answers("n2"))
	s.is("n2", member.Alive)
}

// Whatever happens in whatever order: nobody is dead but by two failed probes
// since the last answer, and a peer never doubts itself.
func TestNobodyIsDeadWithoutTheProbesForIt(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		m := view.New(peer("n1", "b1"), view.Timing{}, epoch)
		now := epoch
		type round struct {
			number uint64
			claim  bool // it is of an address that the peer only claims to have
		}
		misses, open := map[string]int{}, map[string]round{}
		for range rapid.IntRange(1, 80).Draw(rt, "steps") {
			name := rapid.SampledFrom([]string{"n2", "n3"}).Draw(rt, "peer")
			n := member.Name(name)
			boot := rapid.SampledFrom([]string{"b1", "b2"}).Draw(rt, "boot")
			var ev view.Event
			switch rapid.IntRange(0, 8).Draw(rt, "event") {
			case 0:
				ev = view.Joined{Member: peer(name, boot)}
			case 1:
				ev = view.Lost{Name: n}
			case 2:
				ev = view.Announced{Name: n, Boot: boot, What: rapid.SampledFrom([]view.Announcement{view.Leaving, view.Restarting}).Draw(rt, "what")}
			case 3, 4:
				asked := open[name]
				if asked.number == 0 {
					continue
				}
				p := view.Probed{Name: n, Round: asked.number, Daemon: rapid.Bool().Draw(rt, "daemon"), Guard: rapid.Bool().Draw(rt, "guard")}
				delete(open, name)
				switch {
				case asked.claim:
				case p.Daemon || p.Guard:
					misses[name] = 0
				default:
					misses[name]++
				}
				ev = p
			case 5:
				ev = view.Doubted{Name: n}
			case 6:
				ev = view.Recorded{Members: []view.Member{peer("n1", ""), peer(name, "")}}
			case 7:
				from := peer(name, boot)
				from.Addresses = []netip.Addr{netip.MustParseAddr("198.18.0.77")}
				ev = view.Called{Member: from}
			default:
				now = now.Add(time.Duration(rapid.IntRange(0, 5000).Draw(rt, "ms")) * time.Millisecond)
				ev = view.Ticked{}
			}
			for _, p := range m.Step(ev, now).Probe {
				at := slices.IndexFunc(m.Peers(), func(o member.Peer) bool { return o.Name == p.Name })
				open[string(p.Name)] = round{p.Round, m.Peers()[at].Addresses[0] != p.Addresses[0]}
			}
			for _, p := range m.Peers() {
				if p.State == member.Dead && misses[string(p.Name)] < 2 {
					rt.Fatalf("%s is dead after %d failed probes", p.Name, misses[string(p.Name)])
				}
				if p.Name == "n1" && p.State != member.Alive {
					rt.Fatalf("a peer holds itself for %s", p.State)
				}
			}
		}
	})
}

func TestACallIsBelievedOnlyWhileItsAddressAnswers(t *testing.T) {
	both := view.Recorded{Members: []view.Member{peer("n1", ""), peer("n2", "")}}
	s := begin(t).step(both).step(nobody("n2"))
	moved := peer("n2", "b1")
	moved.Addresses = []netip.Addr{netip.MustParseAddr("198.18.0.77")}
	at := func() string { return s.m.Peers()[1].Addresses[0].String() }
	s.step(view.Called{Member: moved}).probes("n2")
	if got := s.plan.Probe[0].Addresses[0]; got != moved.Addresses[0] {
		t.Errorf("probes %v, want where it called from", got)
	}
	s.step(nobody("n2"))
	if got := at(); got != "198.18.0.1" {
		t.Errorf("a replayed call moved it to %s", got)
	}
	s.step(view.Called{Member: moved}).step(answers("n2")).step(both)
	if got := at(); got != "198.18.0.77" {
		t.Errorf("it is held to be at %s though it answered elsewhere: the record is older", got)
	}
}

// elsewhere is n2 as it calls from an address that nobody answers at.
func elsewhere() view.Member {
	m := peer("n2", "b1")
	m.Addresses = []netip.Addr{netip.MustParseAddr("198.18.0.77")}
	return m
}

func TestRepeatedCallsDoNotKeepADeadPeerAlive(t *testing.T) {
	for name, said := range map[string]view.Member{"from its address": peer("n2", "b1"), "from another": elsewhere()} {
		t.Run(name, func(t *testing.T) {
			s := begin(t).step(view.Joined{Member: peer("n2", "b1")})
			var rounds []uint64 // of the probes under way, and when they fail
			var ends []time.Time
			step := func(ev view.Event) {
				for _, p := range s.m.Step(ev, s.now).Probe {
					rounds, ends = append(rounds, p.Round), append(ends, s.now.Add(700*time.Millisecond))
				}
			}
			step(view.Lost{Name: "n2"})
			for i := range 50 {
				s.now = s.now.Add(100 * time.Millisecond)
				if i%5 == 0 {
					step(view.Called{Member: said})
				}
				if len(ends) > 0 && !s.now.Before(ends[0]) {
					round := rounds[0]
					rounds, ends = rounds[1:], ends[1:]
					step(view.Probed{Name: "n2", Round: round})
				}
				step(view.Ticked{})
			}
			s.is("n2", member.Dead)
		})
	}
}

func TestFailuresAtAClaimedAddressDoNotCount(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")}).step(view.Lost{Name: "n2"})
	s.step(nobody("n2"))
	for range 5 {
		s.step(view.Called{Member: elsewhere()}).probes("n2")
		s.step(nobody("n2"))
		s.is("n2", member.Suspect)
	}
}

func TestCallsStartOneProbeAtATime(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")}).step(view.Lost{Name: "n2"})
	s.probes("n2")
	for range 5 {
		s.step(view.Called{Member: peer("n2", "b1")}).probes()
		s.step(view.Called{Member: elsewhere()}).probes()
	}
	s.step(nobody("n2")).probes("n2")
	if got := s.plan.Probe[0].Addresses[0]; got != elsewhere().Addresses[0] {
		t.Errorf("probes %v next, want where it claims to be", got)
	}
}

func TestWhoWasGoneIsBackWhenItAnswersNotWhenGossipSaysSo(t *testing.T) {
	s := begin(t).step(view.Joined{Member: peer("n2", "b1")}).step(view.Lost{Name: "n2"})
	s.step(nobody("n2")).wait(300 * time.Millisecond)
	s.step(nobody("n2")).is("n2", member.Dead)
	for _, boot := range []string{"b1", "b0"} {
		s.step(view.Joined{Member: peer("n2", boot)}).probes("n2")
		s.is("n2", member.Dead)
		s.step(nobody("n2")).step(view.Lost{Name: "n2"}).is("n2", member.Dead)
	}
	s.step(view.Joined{Member: peer("n2", "b2")}).step(answers("n2")).is("n2", member.Alive)
}

func TestADeadPeerWasLastSeenWhenItWasAlive(t *testing.T) {
	s := begin(t)
	s.step(view.Recorded{Members: []view.Member{peer("n2", "b1"), peer("n3", "")}})
	s.step(view.Joined{Member: peer("n2", "b1")})
	s.wait(time.Hour)
	lost := s.now
	s.step(view.Lost{Name: "n2"}).step(nobody("n2")).wait(time.Second)
	s.step(nobody("n2")).is("n2", member.Dead)
	if got := s.m.Peers()[1].Seen; !got.Equal(lost) {
		t.Errorf("n2 was last seen at %v, want %v", got, lost)
	}
	if got := s.m.Peers()[2].Seen; !got.IsZero() {
		t.Errorf("n3 was last seen at %v, though it never was", got)
	}
}

func TestAWorkerIsJudgedByItsConnectionAndNeverMadeToGossip(t *testing.T) {
	w := peer("w1", "b1")
	w.Worker = true
	s := begin(t)
	s.step(view.Recorded{Members: []view.Member{peer("n1", ""), w}}).step(view.Probed{Name: "w1", Daemon: true, Guard: true})
	if len(s.plan.Rejoin) > 0 || s.m.Missing() || len(s.m.Reachable()) > 0 {
		t.Errorf("a worker is to gossip: %+v", s.plan)
	}
	s.step(view.Joined{Member: w})
	if probed := s.wait(time.Minute); len(probed) > 0 {
		t.Errorf("probed while it is connected: %v", probed)
	}
	s.step(view.Lost{Name: "w1"}).step(view.Probed{Name: "w1"})
	s.wait(time.Second)
	s.step(view.Probed{Name: "w1"})
	got := member.Find(s.m.Peers(), "w1")
	if got == nil || got.State != member.Dead || !got.Worker {
		t.Errorf("a worker that nobody reaches is %+v", got)
	}
}
