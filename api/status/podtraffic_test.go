package status_test

import (
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/status"
)

func TestAFailedProbeIsOneTroubleWithTheRemedyOfItsStep(t *testing.T) {
	for _, c := range []struct{ reason, ready, wantStatus, wantRemedy string }{
		{"PodDNSFails", "False", "NotReady", "UDP port 53"},
		{"PodToPodFails", "False", "NotReady", "forwarded between"},
		{"PodServiceFails", "False", "NotReady", "Service range"},
		{"PodEgressFails", "False", "NotReady", "to the network"},
		{"PodOverlaySuspect", "True", "Ready", "UDP 8472"},
		{"OfANewerVersionFails", "False", "NotReady", "skein status --logs"},
	} {
		m := status.Mesh{Answered: "a", Quorum: true, Peers: []status.Peer{{
			Name: "a", Health: "Alive", Raft: "leader", Answers: true, Ready: c.ready == "True",
			Conditions: []status.Condition{
				{Type: "Ready", Status: c.ready, Reason: "KubeletNotReady", Message: "no answer"},
				{Type: status.PodTrafficFails, Status: "True", Reason: c.reason, Message: "no answer"},
			},
		}}}
		m.Diagnose(time.Now())
		p := m.Peers[0]
		if m.Healthy || p.Status != c.wantStatus || len(p.Troubles) != 1 || p.Troubles[0].Reason != c.reason || !strings.Contains(p.Troubles[0].Remedy, c.wantRemedy) {
			t.Errorf("%s: got %s with %+v, want %s with one trouble that names %q", c.reason, p.Status, p.Troubles, c.wantStatus, c.wantRemedy)
		}
	}
}
