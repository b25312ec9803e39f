package cli

import (
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/status"
)

func TestStatusNamesOrphanedVolumesAndStaysHealthy(t *testing.T) {
	now := time.Now()
	m := &status.Mesh{Quorum: true, Answered: "a", Peers: []status.Peer{{
		Name: "a", Health: "Alive", Raft: "leader", Answers: true, Ready: true,
		Conditions: []status.Condition{{Type: status.OrphanedVolumes, Status: "True", Message: "kept: pvc-1"}},
	}}}
	m.Diagnose(now)
	text, healthy, err := statusView{}.renderStatus(m, now)
	if err != nil || !healthy || !strings.Contains(string(text), "a: kept: pvc-1\n") {
		t.Errorf("healthy: %t, error %v, text:\n%s", healthy, err, text)
	}
}
