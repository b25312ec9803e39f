package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// dropByDefault is a firewall as administrators write it: it lets in replies and nothing else.
const dropByDefault = `table inet wall {
	chain input { type filter hook input priority 0; policy drop; iif lo accept; ct state established,related accept; }
	chain forward { type filter hook forward priority 0; policy drop; }
}`

const onlyFriends = `{"spec": {"podSelector": {"matchLabels": {"app": "hello"}}, "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "friend"}}}]}]},
"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "only-friends"}}`

// startFirewall switches a firewall on for the rest of the test.
func startFirewall(t *testing.T, peer string) {
	t.Helper()
	skein(t, "lab", "exec", peer, "--", "nft", dropByDefault)
	t.Cleanup(func() { skein(t, "lab", "exec", peer, "--", "nft", "delete table inet wall") })
}

func TestTheClusterWorksBehindFirewallsThatDropByDefault(t *testing.T) {
	deployHello(t)
	kubectl(t, "expose", "deployment", "hello", "--name=hello-outside", "--type=NodePort", "--port=8080")
	kubectl(t, "create", "ingress", "hello", "--rule=/*=hello:80")
	t.Cleanup(func() { kubectl(t, "delete", "service/hello-outside", "ingress/hello") })
	for _, p := range peers {
		startFirewall(t, p)
	}
	askByName := func() (string, error) {
		return trySkein("kubectl", "exec", "client", "--", "timeout", "2", "wget", "-qO-", "http://hello.default.svc.cluster.local")
	}
	answered := map[string]bool{}
	eventually(t, "a pod reaches the replicas on all machines by name", time.Minute, func() error {
		got, err := askByName()
		if err == nil {
			answered[got] = true
		}
		if len(answered) < len(peers) {
			return fmt.Errorf("only %v have answered; last error: %w", answered, err)
		}
		return nil
	})
	p1 := ofLab(t, "p1")
	for _, port := range []string{"80", kubectl(t, "get", "service", "hello-outside", "-o", "jsonpath={.spec.ports[0].nodePort}")} {
		eventually(t, "a client outside reaches port "+port, time.Minute, func() error { return askOutside(p1.Address + ":" + strings.TrimSpace(port)) })
	}
	if curlOutside("", "--insecure", "https://"+p1.Address+":6443/livez") == nil {
		t.Error("a client outside reaches the API")
	}
	eventually(t, "status is healthy and has the command for the firewall", time.Minute, func() error {
		got, err := trySkein("lab", "exec", "p1", "--", lab.bin, "status", "--data-dir", p1.Dir)
		if err == nil && !strings.Contains(got, "nft insert rule inet wall input") {
			err = fmt.Errorf("it prints %s", got)
		}
		return err
	})

	kubectl(t, "apply", "-f", tokenFile(t, onlyFriends))
	t.Cleanup(func() { kubectl(t, "delete", "networkpolicy", "only-friends") })
	eventually(t, "a NetworkPolicy holds", time.Minute, func() error {
		if got, err := askByName(); err == nil {
			return fmt.Errorf("%s has answered", got)
		}
		return nil
	})
	skein(t, "lab", "exec", "p1", "--", "nft", "list", "ruleset") // firewalld ends where this does
}

func TestAMachineBehindAFirewallJoinsAndResetRemovesItsRules(t *testing.T) {
	healthy(t)
	p := ofLab(t, "p3")
	startFirewall(t, "p3")
	waitForRules := func() {
		eventually(t, "Skein has its rules in the firewall", time.Minute, func() error {
			_, err := trySkein(onP3("sh", "-c", "nft list table inet wall | grep skein")...)
			return err
		})
	}
	waitForRules()
	skein(t, onP3(lab.bin, "leave", "--data-dir", p.Dir)...)
	skein(t, onP3(lab.bin, "reset", "--yes", "--data-dir", p.Dir)...)
	if left := skein(t, onP3("nft", "list", "ruleset")...); strings.Contains(left, "skein") {
		t.Errorf("reset has left rules:\n%s", left)
	}
	skein(t, joinArgs(t, p, "p1")...)
	healthy(t)
}
