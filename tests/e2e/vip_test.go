package e2e_test

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"skein.dev/skein/network/ns"
)

// askAPIOutside has kubectl, on a machine outside of the cluster, ask the current context of the
// kubeconfig.
func askAPIOutside(kubeconfig string, flags ...string) error {
	args := append([]string{"--net=" + fabric(), lab.bin, "kubectl", "--kubeconfig", kubeconfig, "--request-timeout=2s", "get", "--raw=/readyz"}, flags...)
	if out, err := exec.Command("nsenter", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// cutBridge is the bridge to which the lab moves the first peers that it cuts off.
const cutBridge = "cut1"

// addCutBridge makes it before the lab does, with a hardware address that stays when a peer comes.
func addCutBridge(t *testing.T) {
	t.Helper()
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.Flags, attrs.HardwareAddr = cutBridge, net.FlagUp, net.HardwareAddr{0x02, 0, 'c', 'u', 't', '1'}
	if err := ns.Do(fabric(), func() error { return netlink.LinkAdd(&netlink.Bridge{LinkAttrs: attrs, MulticastSnooping: new(false)}) }); err != nil {
		t.Fatal(err)
	}
}

// measureTakeover cuts off the peer that answers for an address, and fails if another one answers
// before that has fallen silent. It reports whether the old one was heard behind the cut at all.
func measureTakeover(t *testing.T, a netip.Addr, lost string) bool {
	t.Helper()
	addCutBridge(t)
	led := leader(t) == lost
	ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second)
	defer cancel()
	var old string
	var cut, last, first time.Time // the last answers of the old owner in the mesh and behind the cut, and the first of the new one
	heard, results := make(chan struct{}), make(chan error, 2)
	go func() { // from before the cut on: the lease may be over when the command that cuts has ended
		results <- neighbors(ctx, cutBridge, a, func(at time.Time, _ string) bool { last = at; return true })
	}()
	go func() {
		results <- neighbors(ctx, "mesh", a, func(at time.Time, who string) bool {
			if old == "" {
				old = who
				close(heard)
			}
			if who == old {
				cut = at
			} else {
				first = at
			}
			return who == old
		})
		time.Sleep(time.Second) // the old one must not begin again
		cancel()
	}()
	select {
	case <-heard:
	case <-ctx.Done():
		t.Fatalf("nobody answers for %s", a)
	}
	skein(t, "lab", "cut", lost)
	for range 2 {
		if err := <-results; err != nil {
			t.Fatal(err)
		}
	}
	if first.IsZero() || !last.Before(first) {
		t.Errorf("%s answered until %v after the cut, another peer from %v on", lost, last.Sub(cut), first.Sub(cut))
	}
	t.Logf("after the cut %s (the store's leader: %t) answered for %v, another peer after %v", lost, led, max(0, last.Sub(cut)), first.Sub(cut))
	return !last.IsZero()
}

func TestTheAPIAnswersAtItsVirtualAddressWhicheverPeerIsLost(t *testing.T) {
	skipUnlessNightly(t)
	vip := netip.MustParseAddr("198.18.0.210")
	skein(t, "setting", "change", "vip", vip.String())
	t.Cleanup(func() { skein(t, "setting", "change", "vip", "none") })
	owner := answerer(t, vip)
	if out := skein(t, "status"); !strings.Contains(out, owner+" answers at 198.18.0.210:6443") {
		t.Errorf("%s answers, and the status says:\n%s", owner, out)
	}
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	if err := os.WriteFile(kubeconfig, []byte(skein(t, "kubeconfig")), 0o600); err != nil {
		t.Fatal(err)
	}
	if server := kubectl(t, "--kubeconfig", kubeconfig, "config", "view", "--minify", "-o", "jsonpath={.clusters[0].cluster.server}"); server != "https://198.18.0.210:6443" {
		t.Fatalf("the kubeconfig leads to %s", server)
	}
	ask := func() error { return askAPIOutside(kubeconfig) }
	eventually(t, "the API at its virtual address", 10*time.Second, ask)

	heard := false
	for range 3 {
		lost := answerer(t, vip)
		heard = measureTakeover(t, vip, lost) || heard
		eventually(t, "the API after the loss of "+lost, 10*time.Second, ask)
		skein(t, "lab", "heal")
		healthy(t)
	}
	if !heard {
		t.Error("no owner was heard behind the cut: two at a time would not have been seen")
	}

	lost := answerer(t, vip)
	skein(t, "lab", "kill", lost)
	t.Logf("kubectl is answered %v after %s was killed", eventually(t, "the API after the end of "+lost, 20*time.Second, ask), lost)
	restart(t, lost)

	emptyThird(t)
	skein(t, "lab", "exec", "p3", "--", "skein", "join", vip.String(), "--token-file", tokenFile(t, skein(t, "token", "create")), "--detach")
	healthy(t)

	skein(t, "setting", "change", "vip", "198.18.0.211")
	for _, p := range peers {
		eventually(t, "the next address in the certificate of "+p, 10*time.Second, func() error {
			return askAPIOutside(kubeconfig, "--context", p, "--tls-server-name", "198.18.0.211")
		})
	}
	eventually(t, "the API at the next address", 10*time.Second, func() error { return askAPIOutside(kubeconfig, "--server", "https://198.18.0.211:6443") })
	if askAPIOutside(kubeconfig, "--tls-server-name", "kubernetes") == nil {
		t.Error("the API still answers at the address before")
	}
}
