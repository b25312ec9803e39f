package preflight

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/kubelet/pressure"
	"skein.dev/skein/network"
)

// Everything here decides; machine.go and host.go find the facts.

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

// TakenPort is a port that the peer needs and cannot have.
type TakenPort struct {
	port string // "10250/tcp"
	flag string // by which the peer takes another; "": by none
	by   process
}

// Facts are the properties of a machine that decide whether it can be a peer.
type Facts struct {
	root    bool
	kernel  error // what it lacks
	absent  []netip.Addr
	taken   []TakenPort
	kubelet *process // of another cluster
	engine  error    // why the external container engine does not answer
	disk    pressure.Sample
	volumes error // why they cannot be where they are wanted
	HasPeer bool  // it is one already, which starts again
	noexec  error // why programs in the data directory cannot run
	dnsPort error // why the cluster DNS cannot listen

	Datapath network.Datapath
	host     hostLimits
}

// leastDisk is the room without which not even the peer's own programs and log fit.
const leastDisk = 300 << 20

// Judge returns why the machine cannot be the peer that c describes.
func Judge(c Config, m Facts) error {
	var errs []error
	if !m.root && !c.APIOnly {
		return hint.Add(errors.New("a peer needs root: it creates namespaces, cgroups and packet filter rules"), "run it with sudo")
	}
	for _, a := range m.absent {
		errs = append(errs, hint.Add(fmt.Errorf("address %s: this machine does not have it", a), "use one that `ip address` shows"))
	}
	for len(m.taken) > 0 { // one complaint for each program
		by := m.taken[0].by
		var ports, flags []string
		m.taken = slices.DeleteFunc(slices.Clone(m.taken), func(t TakenPort) bool {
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
	if !m.HasPeer && m.disk.Capacity > 0 && m.disk.Available < leastDisk { // a peer that runs makes room by itself
		errs = append(errs, hint.Add(
			fmt.Errorf("the disk of %s is full: %d MiB are left", c.DataDir, m.disk.Available>>20), "free disk space, or give a new peer another location with --data-dir",
		))
	}
	if !m.HasPeer { // one that starts again runs its pods, also without their disk or their names
		errs = append(errs, m.volumes, m.dnsPort)
	}
	return errors.Join(append(errs, m.noexec, m.kernel)...)
}

// AdviseOn says what will trouble the peer, though it can run.
func AdviseOn(c Config, m Facts) []string {
	if c.APIOnly {
		return nil
	}
	var out []string
	if most := diskNeeded(c, m.disk); most > 0 {
		out = append(out, fmt.Sprintf("the disk of %s is %d %% full: this node accepts no pods until you free %d MiB or change --eviction-hard",
			c.DataDir, 100-m.disk.Available*100/m.disk.Capacity, (most-m.disk.Available)>>20+1))
	}
	if m.engine != nil {
		out = append(out, fmt.Sprintf("%v; so this node is not Ready", m.engine))
	}
	if m.HasPeer && m.dnsPort != nil {
		out = append(out, fmt.Sprintf("%v; %s", m.dnsPort, strings.Join(hint.Of(m.dnsPort), "; ")))
	}
	out = append(out, m.host.listWarnings()...)
	if limits := m.Datapath.Limits(); limits != "" {
		out = append(out, limits)
	}
	if m.kubelet != nil {
		out = append(out, fmt.Sprintf("%s also runs here: two clusters would allocate the same memory and write to the same packet filter; %s", m.kubelet, m.kubelet.stopCommand()))
	}
	return out
}

// diskNeeded returns how many bytes must be free before the node takes pods, 0 if there is
// enough room.
func diskNeeded(c Config, disk pressure.Sample) int64 {
	if least := c.DiskReserve(disk.Capacity); disk.Available < least {
		return least
	}
	return 0
}
