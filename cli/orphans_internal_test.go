package cli

import (
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/status"
)

func TestStatusNamesWhatIsKeptAndStaysHealthy(t *testing.T) {
	now := time.Now()
	m := &status.Mesh{Quorum: true, Answered: "a", Peers: []status.Peer{{
		Name: "a", Health: "Alive", Raft: "leader", Answers: true, Ready: true,
		Conditions: []status.Condition{
			{Type: status.OrphanedVolumes, Status: "True", Message: "kept: pvc-1"},
			{Type: status.DataSetAside, Status: "True", Message: "raft/lost"},
			{Type: status.VolumeSpaceLow, Status: "True", Message: "2 GiB left"},
		},
	}}}
	m.Diagnose(now)
	text, healthy, err := statusView{}.renderStatus(m, now)
	if err != nil || !healthy || !strings.Contains(string(text), "a: kept: pvc-1\na: raft/lost\na: 2 GiB left\n") {
		t.Errorf("healthy: %t, error %v, text:\n%s", healthy, err, text)
	}
}
