package e2e_test

import (
	"errors"
	"testing"
	"time"
)

// replacePods replaces those of onEachMachine, so that the present network connects them.
func replacePods(t *testing.T) map[string]string {
	t.Helper()
	kubectl(t, "delete", "pods", "-l", "app=each")
	return runOnEachMachine(t)
}

// holdsOnEachMachine waits until a shell script succeeds on all machines of useOwnLab.
func holdsOnEachMachine(t *testing.T, what, script string) {
	t.Helper()
	for _, machine := range ownMachines {
		eventually(t, machine+": "+what, 2*time.Minute, func() error {
			if _, err := trySkein("lab", "exec", machine, "--", "sh", "-ec", script); err != nil {
				return errors.New(skein(t, "lab", "exec", machine, "--", "sh", "-c", "ls /etc/cni/net.d; ip route; nft list tables") +
					kubectl(t, "logs", "-l", "app=flannel", "--all-containers", "--ignore-errors"))
			}
			return nil
		})
	}
}

// `make flannel` makes the image.
func TestFlannelTakesOverAndGivesBack(t *testing.T) {
	useOwnLab(t, "--overlay", "always") // both have their tunnel on one port
	skein(t, "lab", "import", "../../build/flannel/images.tar")
	runOnEachMachine(t)

	kubectl(t, "apply", "-f", "../flannel/flannel.yaml")
	holdsOnEachMachine(t, "Flannel has the only configuration", `[ "$(ls /etc/cni/net.d)" = 10-flannel.conflist ]`)
	pods := replacePods(t)
	holdsOnEachMachine(t, "its routes are there, and nothing of ours",
		`[ $(ip route show dev flannel.1 | wc -l) = 2 ]; [ -z "$(ip route show proto 83; ip link | grep skein-vx; nft list tables | grep skein-masquerade)" ]`)
	podsSpeak(t, pods, true)

	// Flannel leaves its interfaces and routes behind.
	kubectl(t, "delete", "daemonset", "flannel", "--cascade=foreground")
	for _, machine := range ownMachines {
		skein(t, "lab", "exec", machine, "--", "rm", "/etc/cni/net.d/10-flannel.conflist")
	}
	for _, machine := range ownMachines {
		routesBy(t, machine, "skein-vx")
	}
	podsSpeak(t, replacePods(t), true)
}
