package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mdlayher/arp"
	"github.com/mdlayher/packet"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/ns"
)

const pooled = `
apiVersion: mesh.skein.dev/v1alpha1
kind: AddressPool
metadata: {name: outside}
spec: {addresses: [198.18.0.200-198.18.0.203], autoAssign: false}
---
apiVersion: v1
kind: Service
metadata: {name: outside, annotations: {mesh.skein.dev/address-pool: outside}}
spec: {type: LoadBalancer, selector: {app: hello}, ports: [{port: 80, targetPort: 8080}]}
`

// fabric is the namespace in which the peers' switch is: a machine outside of the cluster.
func fabric() string { return filepath.Join(lab.dir, "ns", "fabric") }

// askOutside asks a Service from outside of the cluster.
func askOutside(address string) error {
	out, err := exec.Command("nsenter", "--net="+fabric(), "busybox", "timeout", "2", "busybox", "wget", "-qO-", "http://"+address).CombinedOutput()
	if err == nil && !strings.Contains(string(out), "hello-") {
		err = fmt.Errorf("it answered %q", out)
	}
	return err
}

// neighbors asks on a device of the fabric who has an address, every 20 ms until ctx ends or seen
// returns false. seen is told the hardware address of each that answers.
func neighbors(ctx context.Context, device string, a netip.Addr, seen func(at time.Time, who string) bool) error {
	return ns.Do(fabric(), func() error { return askNeighbors(ctx, device, a, seen) })
}

func askNeighbors(ctx context.Context, device string, a netip.Addr, seen func(at time.Time, who string) bool) error {
	dev, err := net.InterfaceByName(device)
	if err != nil {
		return err
	}
	c, err := packet.Listen(dev, packet.Datagram, unix.ETH_P_ARP, nil)
	if err != nil {
		return err
	}
	defer c.Close()
	all := net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}
	q, err := arp.NewPacket(arp.OperationRequest, dev.HardwareAddr, netip.MustParseAddr("198.18.0.1"), all, a)
	if err != nil {
		return err
	}
	raw, err := q.MarshalBinary()
	if err != nil {
		return err
	}
	for b := make([]byte, 1500); ctx.Err() == nil; {
		if _, err := c.WriteTo(raw, &packet.Addr{HardwareAddr: all}); err != nil {
			return err
		}
		for end := time.Now().Add(20 * time.Millisecond); time.Now().Before(end); {
			_ = c.SetReadDeadline(end)
			n, _, err := c.ReadFrom(b)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				break
			}
			if err != nil {
				return err
			}
			var r arp.Packet
			if r.UnmarshalBinary(b[:n]) == nil && r.Operation == arp.OperationReply && r.SenderIP == a && !seen(time.Now(), r.SenderHardwareAddr.String()) {
				return nil
			}
		}
	}
	return nil
}

// answerer returns the peer that answers for an address.
func answerer(t *testing.T, a netip.Addr) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	found, result := "", make(chan error)
	go func() {
		result <- neighbors(ctx, "mesh", a, func(_ time.Time, who string) bool { found = who; return false })
	}()
	if err := <-result; err != nil || found == "" {
		t.Fatalf("nobody answers for %s: %v", a, err)
	}
	for _, p := range peers {
		if out, err := trySkein("lab", "exec", p, "--", "busybox", "ifconfig", "eth0"); err == nil && strings.Contains(strings.ToLower(out), found) {
			return p
		}
	}
	t.Fatalf("%s, which answers for %s, is no peer", found, a)
	return ""
}

func TestAnAddressOfAPoolMovesWhenItsPeerIsLost(t *testing.T) {
	deployHello(t)
	file := filepath.Join(t.TempDir(), "pool.yaml")
	if err := os.WriteFile(file, []byte(pooled), 0o600); err != nil {
		t.Fatal(err)
	}
	kubectl(t, "apply", "-f", file)
	t.Cleanup(func() { kubectl(t, "delete", "-f", file, "--ignore-not-found") })
	a := netip.MustParseAddr("198.18.0.200")
	took := eventually(t, "an answer at the pool's address", 30*time.Second, func() error { return askOutside(a.String()) })
	t.Logf("the address answers %v after its Service was made", took)

	t.Run("not before a peer that is cut off has fallen silent", func(t *testing.T) {
		lost := answerer(t, a)
		t.Cleanup(func() {
			skein(t, "lab", "heal")
			healthy(t)
		})
		measureTakeover(t, a, lost)
	})

	t.Run("within seconds after its machine is off", func(t *testing.T) {
		lost := answerer(t, a)
		began := time.Now()
		skein(t, "lab", "cut", lost) // else its kernel would go on without it
		skein(t, "lab", "kill", lost)
		t.Cleanup(func() {
			skein(t, "lab", "heal")
			restart(t, lost)
		})
		eventually(t, "an answer after the loss of "+lost, 40*time.Second, func() error { return askOutside(a.String()) })
		t.Logf("the Service answers again %v after %s was lost", time.Since(began), lost)
	})
}
