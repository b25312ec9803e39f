package network

import "testing"

func TestOnlyAnotherPodNetworkTakesOver(t *testing.T) {
	const podman = `{"plugins":[{"type":"bridge","bridge":"cni-podman1","ipam":{"type":"host-local"}}]}`
	for _, c := range []struct {
		name, file string
		want       bool
	}{
		{"10-calico.conflist", `{"plugins":[{"type":"calico"}]}`, true},
		{"20-own-bridge.conf", `{"type":"bridge","bridge":"cni0","ipam":{"type":"host-local"}}`, true},
		{"87-podman-bridge.conflist", podman, false},
		{"made-by-a-user.conflist", podman, false},
		{"00-before-ours.conflist", podman, true},
		{"nerdctl-bridge.conflist", `{"plugins":[{"type":"bridge","bridge":"nerdctl0"}]}`, false},
		{"00-multus.conf", `{"type":"multus-shim"}`, false},
		{"00-multus.conflist", `{"plugins":[{"type":"multus"}]}`, false},
		{"02-copy-of-ours.conflist", `{"plugins":[{"type":"skein","dataDir":"/ours"},{"type":"istio-cni"}]}`, false},
		{"05-half-written.conflist", `{"plug`, false},
	} {
		if got := (CNIConfig{DataDir: "/ours"}).isOtherPodNetwork(c.name, []byte(c.file)); got != c.want {
			t.Errorf("%s: got %t, want %t", c.name, got, c.want)
		}
	}
}
