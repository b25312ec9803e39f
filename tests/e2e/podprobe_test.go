package e2e_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestAMachineWhosePodsAreCutOffIsNotReadyUntilTheCauseGoes(t *testing.T) {
	healthy(t)
	const readiness = `jsonpath={.items[*].status.conditions[?(@.type=="Ready")]['status','lastTransitionTime']}`
	readOthers := func() string {
		return kubectl(t, "get", "nodes", "--field-selector", "metadata.name!=p2", "-o", readiness)
	}
	before := readOthers()
	// Skein opens other programs' input and forward chains for pods, but leaves this hook alone.
	skein(t, "lab", "exec", "p2", "--", "nft", `table inet strict { chain in { type filter hook prerouting priority 0; iifname "skp*" udp dport 53 drop; }; }`)
	undo := func() { _, _ = trySkein("lab", "exec", "p2", "--", "nft", "delete table inet strict") }
	t.Cleanup(undo)
	eventually(t, "p2 is not Ready", 2*time.Minute, func() error {
		if got := kubectl(t, "get", "node", "p2", "--no-headers"); !strings.Contains(got, "NotReady") {
			return errors.New(got)
		}
		return nil
	})
	eventually(t, "status names the step and a remedy", time.Minute, func() error {
		out, err := trySkein("status")
		said := fmt.Sprint(out, err)
		if err == nil || strings.Count(said, "p2: pods get no answer from the cluster DNS") != 1 || !strings.Contains(said, "UDP port 53") {
			return errors.New(said)
		}
		return nil
	})
	undo()
	healthy(t)
	if got := kubectl(t, "get", "nodes", "-o", "jsonpath={.items[*].status.conditions[*].type}"); strings.Contains(got, "PodTrafficFails") {
		t.Errorf("a Node keeps the probe's condition: %s", got)
	}
	if after := readOthers(); after != before {
		t.Errorf("the readiness of the other machines has changed from %q to %q", before, after)
	}
}
