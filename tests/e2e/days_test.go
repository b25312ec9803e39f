package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// joinArgs is the command by which the lab's peer p joins anew, as on a machine of its own.
func joinArgs(t *testing.T, p labPeer, at string) []string {
	t.Helper()
	return []string{
		"lab", "exec", p.Name, "--", "skein", "join", ofLab(t, at).Address, "--token-file", tokenFile(t, skein(t, "token", "create")), "--detach",
	}
}

// TestADayWithABurnedMachineAndAMovedOne is an operator's: one of three machines
// is lost for good and replaced, another gets a new address.
func TestADayWithABurnedMachineAndAMovedOne(t *testing.T) {
	healthy(t)
	burned := ofLab(t, "p3")
	skein(t, "lab", "kill", "p3")
	eventually(t, "status tells what to do", 30*time.Second, func() error {
		out, err := trySkein("status")
		if err == nil || !strings.Contains(out, "one more loss stops the cluster") || !strings.Contains(out, "skein remove p3`") {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	skein(t, "remove", "p3")
	if nodes := kubectl(t, "get", "nodes", "-o", "name"); strings.Contains(nodes, "p3") {
		t.Errorf("the burned machine is still a node: %s", nodes)
	}
	kubectl(t, "create", "configmap", "written-by-two")
	skein(t, "lab", "exec", "p3", "--", lab.bin, "reset", "--yes", "--data-dir", burned.Dir) // the new machine is empty
	skein(t, joinArgs(t, burned, "p1")...)
	healthy(t)
	waitForExamples(t, burned)

	skein(t, "lab", "move", "p2")
	healthy(t)
	p := ofLab(t, "p2")
	if out, err := trySkein("lab", "exec", "p2", "--", lab.bin, "status"); !strings.Contains(out, p.Address) {
		t.Errorf("on the machine that moved to %s: %v: %s", p.Address, err, out)
	}
	kubectl(t, "delete", "configmap", "written-by-two")
}

// TestADayOnWhichTheLastVoterIsAboutToBeReset shrinks the mesh to two peers, of
// which one votes, and resets that one.
func TestADayOnWhichTheLastVoterIsAboutToBeReset(t *testing.T) {
	healthy(t)
	third := ofLab(t, "p3")
	on := func(p labPeer, verb ...string) []string {
		return append(append([]string{"lab", "exec", p.Name, "--", lab.bin}, verb...), "--data-dir", p.Dir)
	}
	skein(t, on(third, "leave")...)
	var voter, other labPeer
	eventually(t, "two peers with one vote", 30*time.Second, func() error {
		m, err := meshStatus(t.Context(), client(t, "p1"))
		if err != nil {
			return err
		}
		if len(m.Store.Voters) != 1 || m.Leaders.Store == "" {
			return fmt.Errorf("voters %v, leader %q", m.Store.Voters, m.Leaders.Store)
		}
		voter = ofLab(t, m.Leaders.Store)
		other = ofLab(t, map[string]string{"p1": "p2", "p2": "p1"}[voter.Name])
		return nil
	})
	kubectl(t, "create", "configmap", "precious")

	skein(t, on(other, "stop")...)
	wantWords(t, refused(t, on(voter, "reset", "--yes")...), "nothing was removed", other.Name+" would lose quorum permanently")
	skein(t, "lab", "start", other.Name)

	skein(t, on(voter, "reset", "--yes")...)
	eventually(t, "the other works on", 30*time.Second, func() error {
		_, err := trySkein("kubectl", "--context", other.Name, "annotate", "--overwrite", "configmap", "precious", "still=here")
		return err
	})
	for _, p := range []labPeer{voter, third} {
		skein(t, joinArgs(t, p, other.Name)...)
	}
	healthy(t)
	waitForExamples(t, voter) // the next test may reset the one that had them
	kubectl(t, "delete", "configmap", "precious")
}
