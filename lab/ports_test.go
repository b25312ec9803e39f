package lab_test

import (
	"sync"
	"testing"

	"skein.dev/skein/lab"
)

func TestLabsThatStartTogetherGetDifferentPorts(t *testing.T) {
	labs := []*lab.Lab{newLab(t), newLab(t), newLab(t)}
	var wg sync.WaitGroup
	for _, l := range labs {
		wg.Go(func() {
			if err := l.Up(t.Context(), lab.Mesh{Peers: 1}); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	seen := map[int]bool{}
	for _, l := range labs {
		st := status(t, l)
		for _, port := range []int{st.Any, st.Peers[0].API, st.Peers[0].Node} {
			if seen[port] {
				t.Errorf("port %d was chosen twice", port)
			}
			seen[port] = true
		}
	}
}
