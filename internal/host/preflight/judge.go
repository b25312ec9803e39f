package daemon

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
	"skein.dev/skein/kubelet/pressure"
	"skein.dev/skein/network"
)

// Everything here decides; preflightmachine.go and callback.go find the facts.

// process is a program that runs on the machine.
type process struct {
	name string
	pid  int    // 0: not known
	unit string // the systemd service it belongs to, if any
}

func (p process) String() string {
	if p.pid == 0 {
		return "another program"
	}
	return fmt.Sprintf("%s (process %d)", p.name, p.pid)
}

// stopCommand returns the command that ends the program for good.
func (p process) stopCommand() string {
	switch {
	case p.unit != "":
		return "stop it with `systemctl disable --now " + p.unit + "`"
	case p.pid != 0:
		return fmt.Sprintf("stop it (`kill %d`)", p.pid)
	}
	return "stop it"
}

// takenPort is a port that the peer needs and cannot have.
type takenPort struct {
	port string // "10250/tcp"
	flag string // by which the peer takes another; "": by none
	by   process
}

// machineFacts are the properties of a machine that decide whether it can be a peer.
type machineFacts struct {
	root    bool
	kernel  error // what it lacks
	absent  []netip.Addr
	taken   []takenPort
	kubelet *process // of another cluster
	engine  error    // why the external container engine does not answer
	disk    pressure.Sample
	volumes error // why they cannot be where they are wanted
	hasPeer bool  // it is one already, which starts again
	noexec  error // why programs in the data directory cannot run
	dnsPort error // why the cluster DNS cannot listen

	datapath network.Datapath
	host     hostLimits
}

// leastDisk is the room without which not even the peer's own programs and log fit.
const leastDisk = 300 << 20

// judgeMachine returns why the machine cannot be the peer that c describes.
func judgeMachine(c Config, m machineFacts) error {
	var errs []error
	if !m.root && !c.APIOnly() {
		return hint.Add(errors.New("a peer needs root: it makes namespaces, cgroups and packet filter rules"), "run it with sudo")
	}
	for _, a := range m.absent {
		errs = append(errs, hint.Add(fmt.Errorf("address %s: this machine does not have it", a), "name one that `ip address` shows"))
	}
	for len(m.taken) > 0 { // one complaint for each program
		by := m.taken[0].by
		var ports, flags []string
		m.taken = slices.DeleteFunc(slices.Clone(m.taken), func(t takenPort) bool {
			if t.by == by {
				ports = append(ports, t.port)
				if t.flag != "" {
					flags = append(flags, "--"+t.flag)
				}
			}
			return t.by == by
		})
		cure := by.stopCommand()
		if flags = slices.Compact(flags); len(flags) > 0 {
			cure += ", or choose others with " + strings.Join(flags, ", ")
		}
		errs = append(errs, hint.Add(fmt.Errorf("port %s: in use by %s", strings.Join(ports, ", "), by), cure))
	}
	if !m.hasPeer && m.disk.Capacity > 0 && m.disk.Available < leastDisk { // a peer that runs makes room by itself
		errs = append(errs, hint.Add(
			fmt.Errorf("the disk of %s is full: %d MiB are left", c.DataDir, m.disk.Available>>20), "make room; a new peer can have another place: --data-dir",
		))
	}
	if !m.hasPeer { // one that starts again runs its pods, also without their disk or their names
		errs = append(errs, m.volumes, m.dnsPort)
	}
	return errors.Join(append(errs, m.noexec, m.kernel)...)
}

// adviseMachine says what will trouble the peer, though it can run.
func adviseMachine(c Config, m machineFacts) []string {
	if c.APIOnly() {
		return nil
	}
	var out []string
	if most := diskNeeded(c, m.disk); most > 0 {
		out = append(out, fmt.Sprintf("the disk of %s is %d %% full: this node takes no pods until %d MiB more are free, or --eviction-hard says otherwise",
			c.DataDir, 100-m.disk.Available*100/m.disk.Capacity, (most-m.disk.Available)>>20+1))
	}
	if m.engine != nil {
		out = append(out, fmt.Sprintf("%v; so this node is not Ready", m.engine))
	}
	if m.hasPeer && m.dnsPort != nil {
		out = append(out, fmt.Sprintf("%v; %s", m.dnsPort, strings.Join(hint.Of(m.dnsPort), "; ")))
	}
	out = append(out, m.host.listWarnings()...)
	if limits := m.datapath.Limits(); limits != "" {
		out = append(out, limits)
	}
	if m.kubelet != nil {
		out = append(out, fmt.Sprintf("%s runs here, too: two clusters that count the same memory and write the same packet filter; %s", m.kubelet, m.kubelet.stopCommand()))
	}
	return out
}

// diskNeeded returns how many bytes must be free before the node takes pods, 0 if there is
// enough room.
func diskNeeded(c Config, disk pressure.Sample) int64 {
	if least := c.diskReserve(disk.Capacity); disk.Available < least {
		return least
	}
	return 0
}

// diskReserve returns how many bytes of a disk must stay free: with less the node has the
// condition DiskPressure and evicts pods.
func (c Config) diskReserve(capacity int64) int64 {
	k, _ := c.readKubeletConfig(c.KubeletConfig, c.KubeletConfigDir) // CheckFiles has refused a bad one
	thresholds, _ := pressure.ListThresholds(&k.settings)
	var most int64
	for _, t := range thresholds {
		if t.Signal == pressure.NodeDisk || t.Signal == pressure.ImageDisk {
			most = max(most, t.MinAvailable(pressure.Sample{Capacity: capacity}))
		}
	}
	return most
}

// judgeClock returns an error if this machine's clock is far from that of the
// mesh; asked and answered are its own times around the question.
func judgeClock(asked, answered, theirs time.Time) error {
	apart := asked.Add(answered.Sub(asked) / 2).Sub(theirs).Round(time.Second)
	way := "ahead of"
	if apart < 0 {
		way, apart = "behind", -apart
	}
	if theirs.IsZero() || apart <= member.MaxClockSkew {
		return nil
	}
	return hint.Add(
		fmt.Errorf("the clock of this machine is %v %s the mesh's", apart, way),
		"set it here (`timedatectl set-ntp true`, `date`), or there if that one is wrong",
	)
}

// judgePeers returns which of the peers that live this machine cannot reach,
// and what must be done about it there. own are this machine's addresses.
func judgePeers(unreached []identity.PeerAddress, own []netip.Addr) error {
	var errs []error
	for _, p := range unreached {
		at, err := netip.ParseAddrPort(p.Address)
		if err == nil && slices.Contains(own, at.Addr()) {
			errs = append(errs, hint.Add(
				fmt.Errorf("%s goes by the address %s, which this machine has, too", p.Name, at.Addr()),
				fmt.Sprintf("on %s say `skein stop` and `skein start --address` with one by which others reach it", p.Name),
			))
			continue
		}
		errs = append(errs, hint.Add(
			fmt.Errorf("%s cannot be reached from here at %s/tcp", p.Name, p.Address),
			fmt.Sprintf("open it in the firewall of %s, or say `skein stop` and `skein start --address` there with an address that can be reached", p.Name),
		))
	}
	return errors.Join(errs...)
}

// judgeCallback returns an error if the joiner cannot be reached where it must.
func judgeCallback(req identity.JoinRequest, closed []string, stranger bool) error {
	at := req.Addresses[0]
	if stranger {
		return fmt.Errorf("at %s another machine answers than %s: name the address by which others reach it with --address", at, req.Name)
	}
	if len(closed) == 0 {
		return nil
	}
	ports := make([]string, 0, len(closed))
	for _, port := range closed {
		ports = append(ports, net.JoinHostPort(at.String(), port))
	}
	them := "it"
	if len(closed) > 1 {
		them = "them"
	}
	return fmt.Errorf("%s cannot be reached at %s: open %s in its firewall", req.Name, strings.Join(ports, ", "), them)
}
