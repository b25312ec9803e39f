//go:build linux && vm

package vm_test

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"os"
	"strings"
	"testing"

	"skein.dev/skein/tests/vm"
)

// Pieces of the guests' scripts.
const (
	// mesh leads the commands of a script to the guest's lab.
	mesh = "export KUBECONFIG=$(skein lab kubeconfig); "
	// isHealthy waits until `skein status` has nothing to complain of.
	isHealthy = `healthy() { skein status -o json | grep -q '^  "healthy": true'; }; try healthy; `
	// deployExample is the first example, with a node port and an Ingress beside it.
	deployExample = "skein image import /images/*.tar; skein apply -f /hello -f /outside.yaml; skein rollout status deployment/hello --timeout 10m"
	// listContainers prints the IDs of the example's containers.
	listContainers = "skein get pods -l app=hello -o jsonpath='{..containerID}'"
	// describeFailure prints what helps to understand why a test has failed.
	describeFailure = `set +e; skein status; skein get pods -A -o wide; skein get events -A | tail -n 20; journalctl -b -u skein -n 20
		for f in /var/lib/skein/*.log /var/lib/skein-lab/*/skein.log; do echo "== $f"; grep -siv level=info $f | tail -n 25 | cut -c1-500; done; dmesg | tail -n 15`
)

// withPackages returns the stock server with more of Debian's packages, as `apt-get install` leaves them.
func withPackages(names string) vm.System {
	return vm.System{Setup: "apt-get install -qy --no-install-recommends " + names}
}

// server is a guest with Skein installed, in a network whose gateway has a web server.
type server struct {
	*vm.Machine
	t       *testing.T
	network *vm.Network
}

// outsideURL is what pods of a server can reach beyond their cluster.
const outsideURL = "http://" + vm.Gateway + ":8000"

// newNetwork returns a network that answers at outsideURL.
func newNetwork(t *testing.T) *vm.Network {
	t.Helper()
	n := vm.NewNetwork(t)
	serve(t, n, 8000, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprintln(w, "outside") }))
	return n
}

func serve(t *testing.T, n *vm.Network, port int, h http.Handler) {
	t.Helper()
	s, l := &http.Server{Handler: h}, n.Listen(t, port)
	go func() { _ = s.Serve(l) }()
	t.Cleanup(func() { _ = s.Close() })
}

// findBinary returns the skein to test: $SKEIN_BINARY, or what `make build` has made.
func findBinary() string { return cmp.Or(os.Getenv("SKEIN_BINARY"), "bin/skein") }

// listSkeinFiles returns the binary, its unit and the first example.
func listSkeinFiles() vm.Files {
	return vm.Files{
		"/usr/local/bin/skein":                        {From: findBinary()},
		"/usr/local/lib/systemd/system/skein.service": {From: "provision/package/skein.service"},
		"/images/hello.tar":                           {From: "build/images/hello.tar"},
		"/images/busybox.tar":                         {From: "build/images/busybox.tar"},
		"/outside.yaml":                               {From: "tests/vm/testdata/outside.yaml"},
		"/hello":                                      {From: "examples/hello"},
	}
}

func bootServer(t *testing.T, s vm.Spec) *server {
	t.Helper()
	return bootServerIn(t, newNetwork(t), s)
}

func bootServerIn(t *testing.T, n *vm.Network, s vm.Spec) *server {
	t.Helper()
	files := listSkeinFiles()
	maps.Copy(files, s.Files)
	s.Files = files
	m := &server{Machine: n.Boot(t, s), t: t, network: n}
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := m.Try(describeFailure)
			t.Logf("%s:\n%s", m.Name, out)
		}
	})
	m.Run("systemctl enable --quiet --no-reload skein")
	return m
}

// up makes the server a cluster of its own, with default settings, and deploys the example.
func (m *server) up() {
	m.t.Helper()
	m.Run("skein up --detach")
	m.Run(deployExample)
}

// checkTraffic follows each way that packets take: from a pod to the cluster DNS, a Service, the API
// and the outside, and from outside to a node port and an Ingress. Services go through IPVS, the default.
func (m *server) checkTraffic() {
	m.t.Helper()
	m.Run(`try skein exec client -- timeout 30 sh -ec 'wget -qO- http://hello.default.svc.cluster.local; wget -qO- ` + outsideURL + `
			nc kubernetes.default 443 -e true'
		grep -q 'TCP  0A600001:01BB' /proc/net/ip_vs; ` + isHealthy)
	for _, port := range []string{"30080", "80"} {
		if out, err := m.askFromOutside(port, "--retry", "20", "--retry-all-errors", "--retry-delay", "3"); err != nil || !strings.Contains(out, "hello-") {
			m.t.Fatalf("port %s from outside: got %q, %v", port, out, err)
		}
	}
}

func (m *server) askFromOutside(port string, options ...string) (string, error) {
	args := append([]string{"curl", "-fsS", "--noproxy", "*", "--max-time", "20", "http://" + m.Address + ":" + port}, options...)
	out, err := m.network.Command(m.t.Context(), args...).CombinedOutput()
	return string(out), err
}

// step is a script with a name.
type step struct{ name, script string }

func runSteps(m *server, steps []step) {
	m.t.Helper()
	for _, s := range steps {
		m.t.Log(s.name)
		m.Run(s.script)
	}
}
