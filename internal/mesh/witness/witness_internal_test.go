package witness

import (
	"errors"
	"testing"

	"skein.dev/skein/identity"
)

func TestAWitnessThatWasLeftOutOfARecoveryStaysOut(t *testing.T) {
	own := identity.Cluster{ID: "id", Incarnation: "first"}
	w := &witness{dataDir: t.TempDir(), state: witnessState{Mesh: identity.WitnessGreeting{Cluster: own}}}
	welcome := identity.WitnessGreeting{Cluster: own, Welcome: true}
	if err := w.acceptGreeting(t.Context(), welcome); err != nil {
		t.Fatal(err)
	}
	for _, g := range []identity.WitnessGreeting{{Cluster: own.Recovered()}, welcome} { // then a peer that was left out, too
		if err := w.acceptGreeting(t.Context(), g); !errors.Is(err, errWitnessRemoved) {
			t.Errorf("greeted by %s: got %v", g.Cluster.Incarnation, err)
		}
	}
	if saved, err := loadWitness(w.dataDir); err != nil || !errors.Is(saved.prepareStart(Config{}), errWitnessRemoved) {
		t.Errorf("the next start finds %+v, %v", saved.Mesh, err)
	}
}
