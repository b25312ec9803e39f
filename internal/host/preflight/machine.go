package preflight

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/firewall"
	"skein.dev/skein/kubelet/pressure"
	"skein.dev/skein/network"
)

// Config says what the peer needs of its machine.
type Config struct {
	datadir.Machine
	GuardPort, NodePort int
	ServiceCIDRs        []netip.Prefix
	Overlay             string
	ProxyMode           network.ProxyMode
	ManageFirewall      bool

	// DiskReserve returns how many bytes of a disk must stay free for the node to take pods.
	DiskReserve func(capacity int64) int64
	// CheckVolumes returns why a new peer cannot have its volumes where it is told to.
	CheckVolumes func() error
	// ProbeEngine returns why an external container engine could run no pod.
	ProbeEngine func(context.Context) error
}

// Check returns why this machine cannot run the peer that c describes now, each
// reason with its remedy. It changes nothing.
func Check(ctx context.Context, c Config) error {
	held, m := Look(ctx, c)
	held.Close()
	return Judge(c, m)
}

// Advise says what will trouble the peer that c describes, though it can run.
func Advise(ctx context.Context, c Config) []string {
	m := Facts{disk: measureDisk(c.DataDir), kubelet: findKubelet(), engine: c.ProbeEngine(ctx)}
	if !c.APIOnly {
		m.Datapath, _ = network.ChooseDatapath(c.ProxyMode) // the daemon will say why not
		_, err := datadir.LoadRecord(c.DataDir)
		m.HasPeer, m.dnsPort, m.host = err == nil, checkDNSPort(ctx, c), findHostLimits(ctx)
	}
	advice := AdviseOn(c, m)
	if line := AdviseFirewall(c, firewall.Find(ctx)); line != "" {
		advice = append(advice, line)
	}
	return advice
}

// Look finds out whether the machine can be the peer that c describes,
// and holds the peer's ports, which are the caller's to close.
func Look(ctx context.Context, c Config) (*HeldPorts, Facts) {
	m := Facts{root: os.Geteuid() == 0, disk: measureDisk(c.DataDir), volumes: c.CheckVolumes()}
	_, err := datadir.LoadRecord(c.DataDir)
	m.HasPeer, m.noexec = err == nil, checkExecutable(c.DataDir)
	if !c.APIOnly {
		m.dnsPort = checkDNSPort(ctx, c)
		m.kernel = errors.Join(checkKernel(c.ProxyMode), CheckTunnel(c.Overlay))
	}
	for _, a := range c.Addresses {
		l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", netip.AddrPortFrom(a, 0).String())
		if err != nil {
			m.absent = append(m.absent, a)
			continue
		}
		_ = l.Close() // no connection was accepted
	}
	held, taken := HoldPorts(ctx, c)
	for _, t := range taken {
		if !t.by.isDaemonOf(c.DataDir) { // else its guard was killed: the next one adopts it
			m.taken = append(m.taken, t)
		}
	}
	return held, m
}

// HeldPorts are the peer's ports, open before the peer is there.
type HeldPorts struct {
	Streams []net.Listener
	Packets []net.PacketConn
}

// Close releases the ports.
func (h *HeldPorts) Close() {
	for _, l := range h.Streams {
		_ = l.Close()
	}
	for _, p := range h.Packets {
		_ = p.Close()
	}
}

// HoldPorts opens the ports that the peer will need, and tells which others have.
func HoldPorts(ctx context.Context, c Config) (*HeldPorts, []TakenPort) {
	held, lc := &HeldPorts{}, &net.ListenConfig{}
	var taken []TakenPort
	hold := func(proto, flag string, port int) {
		at := net.JoinHostPort("", strconv.Itoa(port))
		var err error
		if proto == "tcp" {
			var l net.Listener
			if l, err = lc.Listen(ctx, proto, at); err == nil {
				held.Streams = append(held.Streams, l)
			}
		} else {
			var p net.PacketConn
			if p, err = lc.ListenPacket(ctx, proto, at); err == nil {
				held.Packets = append(held.Packets, p)
			}
		}
		if err == nil {
			return
		}
		by := findHolder(proto, port)
		if flag == "" && by.pid == 0 {
			return // the kernel's own, which it shares: a tunnel's device that was left
		}
		taken = append(taken, TakenPort{fmt.Sprintf("%d/%s", port, proto), flag, by})
	}
	hold("tcp", "port", c.Port)
	hold("udp", "port", c.Port)
	hold("tcp", "guard-port", c.GuardPort)
	if !c.APIOnly {
		hold("tcp", "node-port", c.NodePort)
		if c.Overlay != string(network.OverlayNever) {
			hold("udp", "", network.VXLANPort)
		}
	}
	return held, taken
}

// findHolder returns which program has a port, as far as this process may know.
func findHolder(proto string, port int) process {
	var sockets []string
	for _, table := range []string{proto, proto + "6"} {
		f, err := os.Open("/proc/thread-self/net/" + table)
		if err != nil {
			continue
		}
		sockets = append(sockets, findListeners(f, port)...)
		_ = f.Close()
	}
	if len(sockets) == 0 {
		return process{}
	}
	for pid := range eachProcess() {
		fds, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
		if err != nil {
			continue // it has ended
		}
		for _, fd := range fds {
			to, err := os.Readlink(fmt.Sprintf("/proc/%d/fd/%s", pid, fd.Name()))
			if err == nil && slices.Contains(sockets, to) {
				return describeProcess(pid)
			}
		}
	}
	return process{}
}

// findListeners returns the sockets at a local port, as links in /proc name them,
// from one of the kernel's tables of sockets.
func findListeners(table io.Reader, port int) []string {
	const connected = "01"
	var out []string
	lines := bufio.NewScanner(table)
	for lines.Scan() {
		f := strings.Fields(lines.Text()) // sl, local address, remote address, state, ..., inode
		if len(f) < 10 || f[3] == connected {
			continue
		}
		_, text, _ := strings.Cut(f[1], ":")
		if n, err := strconv.ParseUint(text, 16, 16); err == nil && int(n) == port {
			out = append(out, "socket:["+f[9]+"]")
		}
	}
	return out
}

// eachProcess yields all process ids.
func eachProcess() func(yield func(int) bool) {
	return func(yield func(int) bool) {
		all, err := os.ReadDir("/proc")
		if err != nil {
			return
		}
		for _, e := range all {
			if pid, err := strconv.Atoi(e.Name()); err == nil && !yield(pid) {
				return
			}
		}
	}
}

func describeProcess(pid int) process {
	name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
	if err != nil {
		return process{}
	}
	groups, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	if err != nil {
		groups = nil
	}
	return process{name: strings.TrimSpace(string(name)), pid: pid, unit: findUnit(string(groups))}
}

// findUnit returns the systemd service in the text of /proc/PID/cgroup.
func findUnit(groups string) string {
	for part := range strings.FieldsFuncSeq(groups, func(r rune) bool { return r == '/' || r == '\n' }) {
		if strings.HasSuffix(part, ".service") && !strings.HasPrefix(part, "user@") {
			return part
		}
	}
	return ""
}

// isDaemonOf reports whether p is the daemon of the peer in dataDir.
func (p process) isDaemonOf(dataDir string) bool {
	line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", p.pid))
	return err == nil && strings.Contains(string(line), "\x00daemon\x00--data-dir\x00"+dataDir+"\x00")
}

// findKubelets lists programs that are or contain a kubelet, by the first 15 letters of their names.
func findKubelets() []string {
	return []string{"kubelet", "kubelite", "k3s", "k3s-server", "k3s-agent", "rke2", "k0s"}
}

// findKubelet returns a node agent of another cluster that runs on this machine,
// nil if there is none. Those in containers have networks of their own and do not
// count.
func findKubelet() *process {
	own, err := os.Readlink("/proc/thread-self/ns/net")
	if err != nil {
		return nil
	}
	for pid := range eachProcess() {
		name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
		if err != nil || !slices.Contains(findKubelets(), strings.TrimSpace(string(name))) {
			continue
		}
		if its, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", pid)); err == nil && its == own {
			p := describeProcess(pid)
			return &p
		}
	}
	return nil
}

// measureDisk looks at the disk on which dir is, or will be.
func measureDisk(dir string) pressure.Sample {
	for {
		var st unix.Statfs_t
		err := unix.Statfs(dir, &st)
		if err == nil {
			return pressure.Sample{Available: int64(st.Bavail) * st.Bsize, Capacity: int64(st.Blocks) * st.Bsize}
		}
		if up := filepath.Dir(dir); errors.Is(err, syscall.ENOENT) && up != dir {
			dir = up
			continue
		}
		return pressure.Sample{}
	}
}
