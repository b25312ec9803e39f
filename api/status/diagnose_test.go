package status_test

import (
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/status"
)

var (
	now  = time.Date(2026, 12, 17, 16, 0, 0, 0, time.UTC)
	then = now.Add(-time.Hour)
)

// well is a peer that has nothing.
func well(name, raft string) status.Peer {
	return status.Peer{
		Name: name, Raft: raft, Health: "Alive", Since: then, Answers: true, Ready: true,
		Conditions: []status.Condition{{Type: "Ready", Status: "True", Since: then.Add(time.Minute)}},
		Disk:       &status.Disk{FreeBytes: 12, SizeBytes: 100}, Log: "/data/skein.log",
	}
}

// dead is a voter whose machine is off; nobody could write that down.
func dead(name string) status.Peer {
	p := well(name, "voter")
	p.Health, p.Since, p.Answers = "Dead", now.Add(-time.Minute), false
	return p
}

func TestEachTroubleHasItsReasonAndRemedy(t *testing.T) {
	for rule, c := range map[string]struct {
		ail              func(*status.Peer)
		status           string
		since            time.Duration
		reason           string
		message, command string
	}{
		"a peer that is well has none": {func(*status.Peer) {}, "Ready", 59 * time.Minute, "", "", ""},
		"a lost machine is not ready, whatever its Node says": {
			func(p *status.Peer) { *p = dead("b") }, "NotReady", time.Minute, status.Dead, "does not answer", "`skein remove b`",
		},
		"a planned stop counts as ready for a while": {
			func(p *status.Peer) { p.Health, p.Since = "Stopped", now.Add(-time.Second) },
			"Ready", 59 * time.Minute, status.Stopped, "was stopped", "`skein start --detach` on b",
		},
		"a daemon that is away for long is not ready": {
			func(p *status.Peer) { p.Health, p.Since = "Restarting", now.Add(-time.Minute) },
			"NotReady", time.Minute, status.DaemonDown, "its daemon does not answer", "`skein status --logs` on b",
		},
		"who has left and runs is told so": {
			func(p *status.Peer) { p.Stranger, p.Raft = true, "none" },
			"Ready", 59 * time.Minute, status.HasLeft, "has left the cluster", "`skein reset --yes` on b",
		},
		"who was removed while it was off is told so, and not to start": {
			func(p *status.Peer) {
				*p = status.Peer{Name: "b", Here: true, Stranger: true, Daemon: &status.Daemon{State: "off"}}
			},
			"NotReady", now.Sub(time.Time{}), status.HasLeft, "was removed from it", "`skein reset --yes`, then `skein join`",
		},
		"a disk that fails says how": {
			func(p *status.Peer) { p.Disk.Error = "read-only file system" },
			"Ready", 59 * time.Minute, status.DiskFails, "read-only file system", "`dmesg` on b",
		},
		"cordoned": {
			func(p *status.Peer) { p.Cordoned = true },
			"Ready,SchedulingDisabled", 59 * time.Minute, status.Cordoned, "accepts no new pods", "`skein uncordon b`",
		},
		"disk pressure says how full": {
			func(p *status.Peer) {
				p.Conditions = append(p.Conditions, status.Condition{Type: "DiskPressure", Status: "True", Reason: "KubeletHasDiskPressure"})
			},
			"Ready", 59 * time.Minute, "KubeletHasDiskPressure", "the disk is 88 % full: it accepts no new pods", "/data",
		},
		"a kubelet that is silent says nothing of its memory": {
			func(p *status.Peer) {
				p.Conditions = append(p.Conditions, status.Condition{Type: "MemoryPressure", Status: "Unknown", Reason: "NodeStatusUnknown"})
			},
			"Ready", 59 * time.Minute, "", "", "",
		},
		"a full disk is called a full disk": {
			func(p *status.Peer) { p.Disk.Full = true },
			"Ready", 59 * time.Minute, status.DiskFull, "the disk is full", "free disk space on b",
		},
		"a part that fails": {
			func(p *status.Peer) {
				p.Conditions = append(p.Conditions, status.Condition{Type: "PeerPartsFailing", Status: "True", Reason: "PartFails", Message: "kubelet: port 10250 is in use"})
			},
			"Ready", 59 * time.Minute, "PartFails", "kubelet: port 10250 is in use", "--logs",
		},
		"a node that is not ready says why, since when": {
			func(p *status.Peer) {
				p.Ready = false
				p.Conditions[0] = status.Condition{Type: "Ready", Status: "False", Reason: "KubeletNotReady", Message: "the container runtime is down", Since: now.Add(-time.Second)}
			},
			"NotReady", time.Second, "KubeletNotReady", "the container runtime is down", "--logs",
		},
		"no kubelet yet": {
			func(p *status.Peer) { p.Ready, p.Conditions = false, nil },
			"NotReady", time.Hour, status.NoNode, "no Node yet", "--logs",
		},
		"only an API server needs no Node": {
			func(p *status.Peer) { p.Ready, p.Conditions, p.APIOnly = false, nil, true }, "Ready", time.Hour, "", "", "",
		},
		"a peer of a second cluster is not taken for one whose daemon is down": {
			func(p *status.Peer) { p.Health, p.Since, p.SecondCluster = "Restarting", now.Add(-time.Minute), true },
			"NotReady", time.Minute, status.SecondCluster, "recovered twice", "`skein recover --join NAME`",
		},
		"thin volumes that have little room are no trouble yet": {
			func(p *status.Peer) {
				p.Conditions = append(p.Conditions, status.Condition{Type: status.VolumeSpaceLow, Status: "True", Reason: "VolumesNearlyFull"})
			},
			"Ready", 59 * time.Minute, "", "", "",
		},
		"thin volumes that have no room": {
			func(p *status.Peer) {
				p.Conditions = append(p.Conditions, status.Condition{Type: status.VolumeSpaceLow, Status: "True", Reason: status.VolumesFull, Message: "no room"})
			},
			"Ready", 59 * time.Minute, status.VolumesFull, "no room", "delete files in the volumes",
		},
		"diverged": {
			func(p *status.Peer) { p.Diverged = true }, "Ready", 59 * time.Minute, status.DataDiffer, "differ", "",
		},
		"frozen": {
			func(p *status.Peer) { p.Frozen = "level 9" }, "Ready", 59 * time.Minute, status.OldProgram, "level 9", "`skein stop`",
		},
		"a closed port": {
			func(p *status.Peer) { p.Answers = false }, "Ready", 59 * time.Minute, status.Silent, "its store does not answer", "6443",
		},
		"a daemon of this machine that crashes": {
			func(p *status.Peer) {
				p.Here, p.Daemon = true, &status.Daemon{State: "crashing", LastWords: "port 6443 is in use"}
			},
			"NotReady", time.Hour, status.DaemonCrashes, "port 6443 is in use", "`skein status --logs` shows why",
		},
	} {
		t.Run(rule, func(t *testing.T) {
			p := well("b", "voter")
			c.ail(&p)
			m := status.Mesh{Answered: "a", Quorum: true, Peers: []status.Peer{well("a", "leader"), p, well("c", "voter")}}
			m.Diagnose(now)
			got := m.Peers[1]
			if got.Status != c.status || now.Sub(got.StatusSince) != c.since {
				t.Errorf("got %s for %v, want %s for %v", got.Status, now.Sub(got.StatusSince), c.status, c.since)
			}
			if c.reason == "" {
				if len(got.Troubles) > 0 || !m.Healthy {
					t.Errorf("healthy %t, troubles %+v", m.Healthy, got.Troubles)
				}
				return
			}
			if len(got.Troubles) != 1 || m.Healthy {
				t.Fatalf("healthy %t, troubles %+v, want one", m.Healthy, got.Troubles)
			}
			if one := got.Troubles[0]; one.Reason != c.reason || !strings.Contains(one.Message, c.message) || !strings.Contains(one.Remedy, c.command) {
				t.Errorf("got %+v, want %s: %s: %s", one, c.reason, c.message, c.command)
			}
		})
	}
}

// Without a quorum `skein remove` fails.
func TestNobodyIsToldToRemoveAPeerWhereNothingCanBeWritten(t *testing.T) {
	m := status.Mesh{Answered: "a", Peers: []status.Peer{well("a", "voter"), dead("b"), dead("c")}}
	m.Diagnose(now)
	if got := m.Peers[1].Troubles[0].Remedy; strings.Contains(got, "remove") || !strings.Contains(got, "start") {
		t.Errorf("got %q", got)
	}
}

func TestOutlookSaysWhatOneMoreLossCosts(t *testing.T) {
	full := well("a", "voter")
	full.Disk = &status.Disk{Full: true}
	for rule, c := range map[string]struct {
		peers     []status.Peer
		quorum    bool
		want      string
		tolerates int
		healthy   bool
	}{
		"three voters": {
			[]status.Peer{well("a", "leader"), well("b", "voter"), well("c", "voter"), well("d", "non-voter")},
			true,
			"any one peer may be lost (3 of 3 voters answer)", 1, true,
		},
		"two of three": {
			[]status.Peer{well("a", "leader"), dead("b"), well("c", "voter")},
			true,
			"one more loss stops the cluster (2 of 3 voters answer)", 0, false,
		},
		"one of three": {
			[]status.Peer{well("a", "voter"), dead("b"), dead("c")},
			false,
			"nothing can be written: b and c do not answer (2 of 3 voters are needed)", 0, false,
		},
		"a full disk on the only machine": {
			[]status.Peer{full}, false, "nothing can be written: the disk of a is full", 0, false,
		},
		"the only peer": {
			[]status.Peer{well("a", "leader")},
			true,
			"losing this only peer loses the cluster; with three, any one may be lost", 0, true,
		},
		"two peers": {
			[]status.Peer{well("a", "non-voter"), well("b", "leader")},
			true,
			"losing b stops the cluster: it has the only vote; with three peers, any one may be lost", 0, true,
		},
	} {
		t.Run(rule, func(t *testing.T) {
			m := status.Mesh{Answered: "a", Quorum: c.quorum, Peers: c.peers}
			m.Diagnose(now)
			if m.Outlook != c.want || m.Tolerates != c.tolerates || m.Healthy != c.healthy {
				t.Errorf("got %q, tolerates %d, healthy %t", m.Outlook, m.Tolerates, m.Healthy)
			}
		})
	}
}

func TestWithoutQuorumTheMissingAreNamed(t *testing.T) {
	full := well("c", "voter")
	full.Disk = &status.Disk{Full: true}
	for rule, c := range map[string]struct {
		mesh         status.Mesh
		want, remedy string
	}{
		"with one all is well": {status.Mesh{Quorum: true, Peers: []status.Peer{dead("a")}}, "", ""},
		"the only voter": {
			status.Mesh{Peers: []status.Peer{dead("a"), well("b", "non-voter")}},
			"no quorum: a does not answer, the only voter", "start a (`skein start --detach` there); if they are lost for good, `skein recover` continues without them",
		},
		"two of three": {
			status.Mesh{Peers: []status.Peer{dead("a"), dead("b"), well("c", "voter")}},
			"no quorum: a and b do not answer (2 of 3 voters are needed)", "start a or b (`skein start --detach` there); if they are lost for good, `skein recover` continues without them",
		},
		"a full disk counts as one that is missing": {
			status.Mesh{Peers: []status.Peer{dead("a"), well("b", "voter"), full}},
			"no quorum: a does not answer, and the disk of c is full (2 of 3 voters are needed)",
			"start a (`skein start --detach` there), or free space on the disk of c; if they are lost for good, `skein recover` continues without them",
		},
		"all answer, and none leads": {
			status.Mesh{Peers: []status.Peer{well("a", "voter")}}, "no quorum: the voters have not elected a leader yet", "",
		},
	} {
		err := c.mesh.CheckQuorum()
		if err == nil && c.want == "" {
			continue
		}
		if err == nil || err.Error() != c.want || strings.Join(hint.Of(err), "|") != c.remedy {
			t.Errorf("%s: got %v, hint %q", rule, err, hint.Of(err))
		}
	}
}

func TestAClockThatHasJumpedIsNamed(t *testing.T) {
	for want, offsets := range map[string][]time.Duration{
		"":                                   {0, time.Second, -30 * time.Second},
		"a 1h0m0s ahead of":                  {time.Hour, 0, 0},
		"c 1h0m0s behind":                    {0, 0, -time.Hour},
		"a 1h0m0s behind, b 1h0m0s ahead of": {0, time.Hour},
	} {
		m := status.Mesh{Answered: "a", Quorum: true, Peers: []status.Peer{well("old-program", "non-voter")}}
		for i, offset := range offsets {
			p := well("abc"[i:i+1], "voter")
			p.Clock = now.Add(offset)
			m.Peers = append(m.Peers, p)
		}
		m.Diagnose(now)
		var named []string
		for _, p := range m.Peers {
			for _, trouble := range p.Troubles {
				how, _, _ := strings.Cut(strings.TrimPrefix(trouble.Message, "its clock is"), " that of")
				named = append(named, p.Name+how)
			}
		}
		if got := strings.Join(named, ", "); got != want {
			t.Errorf("clocks %v: got %q, want %q", offsets, got, want)
		}
	}
}
