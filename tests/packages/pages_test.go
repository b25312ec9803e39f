//go:build packages

package packages_test

import (
	"os"
	"path"
	"runtime"
	"strings"
	"testing"
	"time"
)

// The pages whose examples `make docs-test` runs: after the first page on its machine, and in labs.
var (
	machinePages = []string{
		"configuration.md", "guides/expose.md", "guides/ingress.md", "guides/dns.md", "guides/pod-network.md", "guides/api-address.md",
		"guides/storage.md", "guides/runtimes.md", "operate/backup.md", "operate/logs.md", "operate/keys.md", "operate/security.md",
	}
	labPages = []string{"../README.md", "lab.md", "guides/clouds.md", "guides/multi-cluster.md"}
)

// readExamples returns the examples of a page below docs.
func readExamples(t *testing.T, page string) []example {
	t.Helper()
	text, err := os.ReadFile("../../docs/" + page)
	if err != nil {
		t.Fatal(err)
	}
	all := parseExamples(string(text))
	if len(all) == 0 {
		t.Fatalf("%s has no commands", page)
	}
	uncompared := strings.Count(string(text), "\n```text\n")
	for _, e := range all {
		if e.output != "" {
			uncompared--
		}
	}
	if uncompared > 0 {
		t.Errorf("%s has a text block that follows no sh block, so nothing compares it: indent it instead", page)
	}
	return all
}

// checkOutput fails the test if the commands have printed something else than the page shows.
func checkOutput(t *testing.T, page string, e example, got string) {
	t.Helper()
	t.Logf("%s:\n%s%s", page, e.commands, got)
	if !e.matches(got) {
		t.Errorf("%s shows another output for these commands:\n%s", page, e.output)
	}
}

func TestTheFirstPageWorksOnAFreshDebian(t *testing.T) { runPages(t) }

func TestThePagesWorkOnAFreshDebian(t *testing.T) { runPages(t, machinePages...) }

// runPages runs the first page, and before its last step, which takes all away, the others.
func runPages(t *testing.T, others ...string) {
	t.Helper()
	from := release(t, "HEAD")
	m := bootMachines(t, 1)[0]
	m.receive("/root", from+"/skein-"+runtime.GOARCH+".airgap.tar")
	m.receive("/root/examples/cis", "examples/cis/*")
	run := func(page string, examples []example) {
		for _, e := range examples {
			begin := time.Now()
			checkOutput(t, page, e, m.run(strings.ReplaceAll(e.commands, "amd64", runtime.GOARCH)))
			t.Logf("(%.1f s)", time.Since(begin).Seconds())
		}
	}
	first := readExamples(t, "quickstart.md")
	last := len(first) - 1
	run("quickstart.md", first[:1]) // it installs
	// Without a name server the commands warn, and volumes would get no room if this machine's disk is rather full.
	m.run("echo nameserver 198.18.0.1 >/etc/resolv.conf; echo 'eviction-hard: {nodefs.available: 1Gi, imagefs.available: 1Gi}' >>/etc/skein/config.yaml")
	run("quickstart.md", first[1:last])
	for _, page := range others {
		run(page, readExamples(t, page))
	}
	run("quickstart.md", first[last:])
	m.run("! [ -e /usr/bin/skein ] && [ ! -e /var/lib/skein/peer.json ]")
}

// TestThePagesLabsWork runs the pages whose commands are for a checkout, each in one shell.
func TestThePagesLabsWork(t *testing.T) {
	if _, err := os.Stat("/var/lib/skein-lab/kubeconfig.yaml"); err == nil {
		t.Fatal("the pages would take your lab away: `make down` first")
	}
	const end = "=== end of the block ==="
	for _, page := range labPages {
		t.Run(path.Base(page), func(t *testing.T) {
			t.Cleanup(func() { host(t, "make down; bin/skein lab --lab-dir /var/lib/skein-west down") })
			examples := readExamples(t, page)
			var script strings.Builder
			for _, e := range examples {
				script.WriteString(e.commands + "echo '" + end + "'\n")
			}
			outputs := strings.Split(host(t, "%s", script.String()), end)
			for i, e := range examples {
				checkOutput(t, page, e, outputs[i])
			}
		})
	}
}
