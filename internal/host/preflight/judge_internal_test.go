package preflight

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/kubelet/pressure"
)

func defaultConfig() Config {
	return Config{Machine: datadir.Machine{DataDir: "/var/lib/skein"}, DiskReserve: func(capacity int64) int64 { return capacity * 15 / 100 }}
}

// told is what err says, a line for each complaint and each remedy.
func told(err error) []string {
	var out []string
	if err == nil {
		return nil
	}
	if all, ok := err.(interface{ Unwrap() []error }); ok {
		for _, one := range all.Unwrap() {
			out = append(out, told(one)...)
		}
		return out
	}
	out = append(out, err.Error())
	for _, text := range hint.Of(err) {
		out = append(out, "> "+text)
	}
	return out
}

func TestWhatKeepsAMachineFromBeingAPeerIsSaidWithItsRemedy(t *testing.T) {
	t.Parallel()
	c := defaultConfig()
	room := pressure.Sample{Available: 50 << 30, Capacity: 100 << 30}
	k3s := process{name: "k3s-server", pid: 812, unit: "k3s.service"}
	python := process{name: "python3", pid: 99}
	for name, row := range map[string]struct {
		facts Facts
		want  []string
	}{
		"a good machine": {Facts{root: true, disk: room}, nil},
		"no root": {Facts{disk: room, taken: []TakenPort{{"6443/tcp", "port", k3s}}}, []string{
			"a peer needs root: it creates namespaces, cgroups and packet filter rules", "> run it with sudo",
		}},
		"another Kubernetes and a server": {Facts{root: true, disk: room, taken: []TakenPort{
			{"6443/tcp", "port", k3s}, {"8080/tcp", "guard-port", python}, {"10250/tcp", "node-port", k3s}, {"8472/udp", "", process{}},
		}}, []string{
			"port 6443/tcp, 10250/tcp: in use by k3s-server (process 812)", "> stop it with `systemctl disable --now k3s.service`, or choose others with --port, --node-port",
			"port 8080/tcp: in use by python3 (process 99)", "> stop it (`kill 99`), or choose others with --guard-port",
			"port 8472/udp: in use by another program", "> stop it",
		}},
		"a full disk": {Facts{root: true, disk: pressure.Sample{Available: 7 << 20, Capacity: 100 << 30}}, []string{
			"the disk of /var/lib/skein is full: 7 MiB are left", "> free disk space, or give a new peer another location with --data-dir",
		}},
		"a full disk with a peer that starts again": {Facts{root: true, HasPeer: true, disk: pressure.Sample{Available: 0, Capacity: 100 << 30}}, nil},
		"an address that is not here": {Facts{root: true, absent: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}, []string{
			"address 192.0.2.1: this machine does not have it", "> use one that `ip address` shows",
		}},
	} {
		if got := told(Judge(c, row.facts)); !slices.Equal(got, row.want) {
			t.Errorf("%s: got %q, want %q", name, got, row.want)
		}
	}
}

func TestAFullDiskIsAnnouncedByTheThresholdsOfTheNode(t *testing.T) {
	t.Parallel()
	c := defaultConfig()
	m := Facts{disk: pressure.Sample{Available: 12 << 30, Capacity: 100 << 30}}
	want := "the disk of /var/lib/skein is 88 % full: this node accepts no pods until you free 3073 MiB or change --eviction-hard"
	if got := AdviseOn(c, m); !slices.Equal(got, []string{want}) {
		t.Errorf("got %q, want %q", got, want)
	}
	c.DiskReserve = func(capacity int64) int64 { return capacity / 20 }
	if got := AdviseOn(c, m); got != nil {
		t.Errorf("with a threshold that it keeps: %q", got)
	}
	m.engine = errors.New("dial unix /run/crio.sock: no such file")
	if got := AdviseOn(c, m); !slices.Equal(got, []string{"dial unix /run/crio.sock: no such file; so this node is not Ready"}) {
		t.Errorf("without its engine: %q", got)
	}
	m.engine = nil
	m.kubelet = &process{name: "kubelet", pid: 7}
	if got := AdviseOn(c, m); len(got) != 1 || !strings.HasPrefix(got[0], "kubelet (process 7) also runs here: ") {
		t.Errorf("beside another kubelet: %q", got)
	}
}

func TestWhoHasAPortIsFound(t *testing.T) {
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	p := findHolder("tcp", int(netip.MustParseAddrPort(l.Addr().String()).Port()))
	if p.pid != os.Getpid() || p.name == "" {
		t.Errorf("got %v, want this process, %d", p, os.Getpid())
	}
	for groups, want := range map[string]string{
		"0::/system.slice/k3s.service\n":                     "k3s.service",
		"12:pids:/a\n1:name=systemd:/system.slice/x.service": "x.service",
		"0::/user.slice/user-0.slice/user@0.service/app":     "",
		"0::/\n": "",
	} {
		if got := findUnit(groups); got != want {
			t.Errorf("%q: got %q, want %q", groups, got, want)
		}
	}
}
