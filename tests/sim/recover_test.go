package sim_test

import (
	"fmt"
	"testing"

	"skein.dev/skein/raftstore"
)

// recoverFrom makes peer i, which must not run, the only voter of what is left.
func (m *mesh) recoverFrom(i int) {
	m.t.Helper()
	p := m.peers[i]
	d := m.attachDisk(p, newGate(m.rng.Uint64(), p.name))
	storage, err := d.storage()
	if err == nil {
		_, err = raftstore.Recover(raftstore.Config{ServerID: p.id, Name: p.name, Storage: storage}, "second")
	}
	if err != nil {
		m.t.Fatalf("recover %s: %v", p.id, err)
	}
}

// Two of three voters are gone for good, or for long: the third goes on with all that
// it has, and each of the others comes back as a new server.
func TestAMeshGoesOnFromItsLastSurvivor(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		for n := range 30 {
			m.put(t, n%3, fmt.Sprintf("/k/%d", n), "v")
		}
		m.waitForAgreement()
		survivor := m.rng.IntN(3)
		for i := range m.peers {
			m.cutPower(i)
		}
		m.recoverFrom(survivor)
		m.startPeer(survivor)
		m.put(t, survivor, "/after", "v")
		for i := range m.peers {
			if i != survivor {
				m.replaceServer(i)
			}
		}
		m.waitForVoters(3, 3)
		m.waitForAgreement()
		if got := m.peers[survivor].running().Local().Count("/k/", ""); got != 30 {
			t.Errorf("%d keys after the recovery, want 30", got)
		}
	})
}
