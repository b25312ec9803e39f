//go:build linux && vm

package vm_test

import (
	"testing"

	"skein.dev/skein/tests/vm"
)

// saver notes on the machine's disk what it is told at its end, and whether it still has a network then.
const saver = `{apiVersion: v1, kind: Pod, metadata: {name: saver}, spec: {volumes: [{name: notes, hostPath: {path: /srv}}],
  containers: [{name: saver, image: "skein.dev/examples/busybox:1", volumeMounts: [{name: notes, mountPath: /notes}],
    lifecycle: {preStop: {exec: {command: [touch, /notes/prestop]}}},
    command: [sh, -c, "trap 'sleep 5; timeout 5 wget -qO /notes/term ` + outsideURL + `; exit' TERM; while sleep 1; do :; done"]}]}}`

func TestVMStockServer(t *testing.T) {
	m := bootServer(t, vm.Spec{Memory: 1024, Files: vm.Files{"/saver.yaml": {Text: saver}}})
	m.Run(`systemctl is-system-running; systemctl is-active systemd-udevd dbus apparmor systemd-resolved cloud-final
		[ -z "$(systemctl list-unit-files --no-legend --state=masked-runtime; find /etc/systemd -lname /dev/null)" ]`)
	m.up()
	m.checkTraffic()
	runSteps(m, []step{
		// Three pods, each with a group of its own and one for its container.
		{"limits are in cgroup v2", `systemctl daemon-reload
			[ $(find /sys/fs/cgroup -name memory.max -print0 | xargs -0 grep -lx 33554432 | grep -c kubepods/burstable) = 6 ]`},
		{"AppArmor confines pods, whose processes can signal each other", `skein exec client -- cat /proc/1/attr/current | grep 'cri-containerd.apparmor.d (enforce)'
			skein exec client -- sh -c 'sleep 100 & kill $!'`},
		{"a small machine tracks as many connections as with kube-proxy", "[ $(sysctl -n net.netfilter.nf_conntrack_max) -ge 131072 ]"},
		{"forwarding comes back", "sysctl net.ipv4.ip_forward=0; try grep -x 1 /proc/sys/net/ipv4/ip_forward"},
		{"containers outlive a restart of the unit and of the network", "skein apply -f /saver.yaml; skein wait --for=condition=Ready pod/saver --timeout 5m; " +
			"before=$(" + listContainers + "); systemctl restart skein systemd-networkd; " + isHealthy + `[ "$before" = "$(` + listContainers + `)" ]; [ ! -e /srv/prestop ]`},
	})
	m.checkTraffic()
	m.Reboot()
	m.Run("ls /srv/prestop; grep outside /srv/term")
	m.checkTraffic()
	m.Run(`try skein exec saver -- true
		skein reset --yes; not pgrep containerd; [ ! -e /sys/fs/cgroup/skein ]; [ -z "$(nft list tables)" ]; not grep skein /proc/mounts`)
}
