// Package noproxytest runs a test behind an HTTP proxy that notes and refuses every request.
//
// Its invariant: no packet of such a test leaves its network namespace.
package noproxytest

import (
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const (
	childEnv     = "SKEIN_TEST_BEHIND_PROXY"
	proxyAddress = "127.0.0.1:3128"
)

// Proxy knows for which hosts it was asked.
type Proxy struct {
	mu    sync.Mutex // guards hosts
	hosts []string
}

// Run runs the top-level test t again in a process of its own, because Go reads the proxy's variables only once,
// and calls body there. That process has a network namespace in which all of 10.0.0.0/8, 192.0.2.0/24 and
// fd00::/64 are local: Go would never use a proxy for a loopback address.
func Run(t *testing.T, noProxy string, body func(*Proxy)) {
	t.Helper()
	if os.Getenv(childEnv) != "" {
		makeAddressesLocal(t)
		body(serve(t))
		return
	}
	if os.Geteuid() != 0 {
		t.Skip("a network namespace needs root")
	}
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run=^"+t.Name()+"$", "-test.v")
	cmd.Env = slices.DeleteFunc(os.Environ(), func(kv string) bool { return strings.Contains(strings.ToUpper(kv), "_PROXY=") })
	cmd.Env = append(cmd.Env, childEnv+"=1", "HTTP_PROXY=http://"+proxyAddress, "HTTPS_PROXY=http://"+proxyAddress, "NO_PROXY="+noProxy)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Fatalf("behind the proxy: %v\n%s", err, out)
	}
}

func makeAddressesLocal(t *testing.T) {
	t.Helper()
	check := func(err error) {
		if err != nil {
			t.Fatalf("set up the namespace: %v", err)
		}
	}
	lo, err := netlink.LinkByName("lo")
	check(err)
	check(netlink.LinkSetUp(lo))
	for _, text := range []string{"10.0.0.1/8", "192.0.2.1/24", "192.0.2.2/24", "192.0.2.3/24"} {
		address, err := netlink.ParseAddr(text)
		check(err)
		check(netlink.AddrAdd(lo, address))
	}
	_, ipv6, err := net.ParseCIDR("fd00::/64")
	check(err)
	check(netlink.RouteAdd(&netlink.Route{LinkIndex: lo.Attrs().Index, Dst: ipv6, Type: unix.RTN_LOCAL, Table: unix.RT_TABLE_LOCAL}))
}

func serve(t *testing.T) *Proxy {
	t.Helper()
	ln, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", proxyAddress)
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{}
	server := &http.Server{Handler: p, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(ln) }() // until it is closed
	t.Cleanup(func() { _ = server.Close() })
	return p
}

// ServeHTTP implements http.Handler.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hosts = append(p.hosts, r.URL.Hostname())
	http.Error(w, "the test's proxy refuses everything", http.StatusForbidden)
}

// Hosts returns the hosts that the proxy was asked for, sorted and each once.
func (p *Proxy) Hosts() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Compact(slices.Sorted(slices.Values(p.hosts)))
}
