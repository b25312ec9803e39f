package status

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
)

// The conditions of a Node that this package knows.
const (
	ready              = "Ready"
	diskPressure       = "DiskPressure"
	memoryPressure     = "MemoryPressure"
	pidPressure        = "PIDPressure"
	networkUnavailable = "NetworkUnavailable"
	// PartsFailing is True while parts of the peer do not run.
	PartsFailing = "PeerPartsFailing"
	// UserspaceProxy is True while the daemon forwards Services itself. That is no trouble, but
	// its message says what does not work.
	UserspaceProxy = "UserspaceProxy"
)

// Diagnose derives from the facts in m, at the time now, Healthy, Outlook and Tolerates,
// and each peer's Status, StatusSince and Troubles.
func (m *Mesh) Diagnose(now time.Time) {
	m.Healthy = m.Answered != "" && !m.Store.IsFull() && (m.Backups == nil || m.Backups.Problem == "")
	for i := range m.Peers {
		p := &m.Peers[i]
		p.setStatus(now)
		p.Troubles = append(p.findTroubles(m.Quorum), m.findClockTrouble(p)...)
		m.Healthy = m.Healthy && len(p.Troubles) == 0
	}
	for i := range m.Witnesses {
		w := &m.Witnesses[i]
		w.diagnoseWitness()
		m.Healthy = m.Healthy && len(w.Troubles) == 0
	}
	m.setOutlook()
}

// diagnoseWitness sets Status, StatusSince and Troubles of a witness.
func (p *Peer) diagnoseWitness() {
	p.Status, p.StatusSince, p.Troubles = ready, p.Since, nil
	switch {
	case !p.Answers:
		p.Status = "NotReady"
		p.Troubles = []Trouble{{Dead, "the witness does not answer", "start `skein witness`" + p.onThisPeer() + ", or check its output; if it is lost for good: `skein remove " + p.Name + "`"}}
	case len(p.Unreached) > 0:
		names := strings.Join(p.Unreached, ", ")
		p.Troubles = []Trouble{{Silent, "the witness cannot reach " + names + ", so its vote does not help there", "wait, or open TCP 6443 on " + names + " for " + p.Name}}
	case p.Disk != nil && p.Disk.Full:
		p.Troubles = []Trouble{{DiskFull, "the disk is full: the witness cannot vote", "free disk space" + p.onThisPeer()}}
	case p.Disk != nil && p.Disk.Error != "":
		p.Troubles = []Trouble{{DiskFails, "its disk is failing: " + p.Disk.Error, "it resumes automatically once it can write"}}
	}
}

// setStatus sets the peer's Status as `kubectl get nodes` has it. Without a quorum the
// Node's conditions cannot change, so a lost peer is recognized by gossip.
func (p *Peer) setStatus(now time.Time) {
	up := p.isUp(now)
	p.Status, p.StatusSince = "NotReady", p.Since
	switch c := p.findCondition(ready); {
	case p.APIOnly && up:
		p.Status = ready
	case p.APIOnly:
	case p.Ready && up:
		p.Status, p.StatusSince = ready, c.Since
	case !p.Ready && !c.Since.IsZero() && (up || c.Since.Before(p.Since)):
		p.StatusSince = c.Since
	}
	if p.StatusSince.IsZero() && p.Daemon != nil {
		p.StatusSince = p.Daemon.Since
	}
	if p.Cordoned {
		p.Status += ",SchedulingDisabled"
	}
}

// isUp reports whether the peer runs, or has announced a short stop that is not over.
func (p *Peer) isUp(now time.Time) bool {
	switch member.State(p.Health) {
	case member.Alive, member.Suspect, member.Stopped:
		return p.Daemon == nil
	case member.Restarting:
		return p.Daemon == nil && !member.Peer{State: member.Restarting, Since: p.Since}.Overdue(now)
	case member.Dead, member.Left:
	}
	return false
}

// Votes reports whether the peer has a vote in the store.
func (p *Peer) Votes() bool { return p.Raft == "voter" || p.Raft == "leader" }

func (p *Peer) findCondition(kind string) Condition {
	i := slices.IndexFunc(p.Conditions, func(c Condition) bool { return c.Type == kind })
	if i < 0 {
		return Condition{}
	}
	return p.Conditions[i]
}

// findTroubles returns the peer's troubles, the gravest first. For a peer that does not
// run that is the only one: all else known of it is old.
func (p *Peer) findTroubles(quorum bool) []Trouble {
	if t := p.explainAbsence(quorum); t != (Trouble{}) {
		return []Trouble{t}
	}
	var out []Trouble
	add := func(is bool, reason, message, remedy string) {
		if is {
			out = append(out, Trouble{reason, message, remedy})
		}
	}
	add(p.Disk != nil && p.Disk.Full, DiskFull, "the disk is full: it cannot write to the store", p.makeRoom())
	if d := p.Disk; d != nil {
		add(d.Error != "", DiskFails, "its disk is failing: "+d.Error, "`dmesg`"+p.onThisPeer()+" shows details; it resumes automatically once it can write")
	}
	add(p.Frozen != "", OldProgram, "its binary is too old for the cluster's data: "+p.Frozen, "install the version that the other peers run, then `skein stop` and `skein start --detach`")
	add(p.Diverged, DataDiffer, "its data differs from the cluster's: it discards its copy and fetches a new one", "")
	add(!p.APIOnly && len(p.Conditions) == 0, NoNode, "it has no Node yet: its kubelet has not started", p.readLog())
	for _, c := range p.Conditions {
		out = append(out, p.conditionTrouble(c)...)
	}
	add(p.Cordoned, Cordoned, "it is cordoned: it accepts no new pods", "`skein uncordon "+p.Name+"`")
	return out
}

// explainAbsence returns why the peer does not answer, the zero value if it does.
func (p *Peer) explainAbsence(quorum bool) Trouble {
	start := "`skein start --detach`" + p.onThisPeer()
	giveUp := "`skein remove " + p.Name + "`"
	if !quorum {
		giveUp = "`skein recover`"
	}
	if p.Stranger {
		return Trouble{HasLeft, "it has left the cluster, or was removed from it", "`skein reset --yes`" + p.onThisPeer() + ", then `skein join`"}
	}
	if p.SecondCluster {
		return Trouble{
			SecondCluster, "it is in a second cluster, because the cluster was recovered twice: neither gets the other's writes",
			"keep one; on each full peer of the other, `skein recover --join NAME` joins the kept peer NAME, and keeps the volumes",
		}
	}
	if d := p.Daemon; d != nil {
		switch d.State {
		case "off":
			return Trouble{Stopped, "it is not running", start}
		case "running":
			return Trouble{DaemonHangs, "its daemon runs, but does not answer", "it is restarted automatically if it hangs; " + p.readLog()}
		}
		return Trouble{DaemonCrashes, "its daemon keeps exiting: " + d.LastWords, p.readLog()}
	}
	switch member.State(p.Health) {
	case member.Dead:
		message := "its machine does not answer"
		if !p.FencedAt.IsZero() {
			message += "; pods that must not run twice stop there by " + p.FencedAt.Format(time.TimeOnly) + " and then restart elsewhere"
		}
		return Trouble{Dead, message, "start it, and " + start + "; if it is lost for good: " + giveUp}
	case member.Left:
		return Trouble{HasLeft, "it has left, but is still listed as a peer", "`skein remove " + p.Name + "`"}
	case member.Stopped:
		return Trouble{Stopped, "it was stopped", start}
	case member.Restarting:
		return Trouble{DaemonDown, "its machine runs, but its daemon does not answer", p.readLog()}
	case member.Suspect:
		return Trouble{Silent, "it does not answer at the moment", "wait a few seconds and check again"}
	case member.Alive:
		if !p.Answers && p.Raft != "none" {
			return Trouble{Silent, "it is running, but its store does not answer", "wait, or open TCP 6443" + p.onThisPeer() + " for the other peers"}
		}
	}
	return Trouble{}
}

// conditionTrouble returns the trouble that a condition of the Node reports, if any.
func (p *Peer) conditionTrouble(c Condition) []Trouble {
	bad := c.Status == "True"
	if c.Type == ready {
		bad = c.Status != "True" // of the others Unknown says nothing
	}
	if !bad {
		return nil
	}
	t := Trouble{c.Reason, c.Message, ""}
	switch c.Type {
	case ready:
		if probe := p.findCondition(PodTrafficFails); probe.Status == "True" && probe.Message == c.Message {
			return nil // that condition says the same, with a better remedy
		}
		t.Remedy = p.readLog()
	case PodTrafficFails:
		t.Remedy = p.advisePodTraffic(c.Reason)
	case diskPressure:
		t.Message, t.Remedy = "the disk is nearly full: it accepts no new pods", p.makeRoom()
		if d := p.Disk; d != nil && d.SizeBytes > 0 {
			t.Message = fmt.Sprintf("the disk is %d %% full: it accepts no new pods", d.Used())
		}
	case VolumeSpaceLow:
		if c.Reason != VolumesFull {
			return nil
		}
		t.Remedy = "delete files in the volumes, or " + p.makeRoom()
	case memoryPressure:
		t.Message, t.Remedy = "it is low on memory: it accepts no new pods without requests", "`ps aux --sort -rss | head`"+p.onThisPeer()+" shows what is using it"
	case pidPressure:
		t.Message, t.Remedy = "it is low on process IDs: it accepts no new pods", "`ps -eLf`"+p.onThisPeer()+" shows what is using them"
	case networkUnavailable:
		t.Message, t.Remedy = "the pod network is not ready: "+c.Message, p.readLog()
	case PartsFailing:
		t.Message, t.Remedy = "some components are failing: "+c.Message, p.readLog()
	default:
		return nil // not ours to judge
	}
	return []Trouble{t}
}

// Used returns how full the disk is, in percent, as df counts it.
func (d *Disk) Used() int {
	if d.SizeBytes == 0 {
		return 0
	}
	return int(100 - d.FreeBytes*100/d.SizeBytes)
}

func (p *Peer) onThisPeer() string {
	if p.Here {
		return ""
	}
	return " on " + p.Name
}

func (p *Peer) readLog() string { return "`skein status --logs`" + p.onThisPeer() + " shows why" }

func (p *Peer) makeRoom() string {
	dir := "/var/lib/skein"
	if p.Log != "" {
		dir = path.Dir(p.Log)
	}
	return "free disk space" + p.onThisPeer() + ": `du -xh --max-depth=2 " + dir + " | sort -h | tail` shows what is big"
}

// setOutlook sets Outlook and Tolerates: what one more loss would cost.
func (m *Mesh) setOutlook() {
	o := m.findOutage()
	m.Tolerates = max(0, o.Available()-o.Voters/2-1)
	voters := fmt.Sprintf("%d of %d voters answer", o.Available(), o.Voters)
	switch {
	case m.Answered == "":
		m.Outlook = "no peer answers"
	case !m.Quorum:
		m.Healthy, m.Outlook = false, "nothing can be written: "+strings.TrimPrefix(o.Error(), "no quorum: ")
	case m.Tolerates > 1:
		m.Outlook = fmt.Sprintf("any %d voters may be lost (%s)", m.Tolerates, voters)
	case m.Tolerates == 1:
		m.Outlook = fmt.Sprintf("any one peer may be lost (%s)", voters)
	case o.Voters > 1:
		m.Healthy, m.Outlook = false, fmt.Sprintf("one more loss stops the cluster (%s)", voters)
	case len(m.Peers) == 1:
		m.Outlook = "losing this only peer loses the cluster; with three, any one may be lost"
	default:
		m.Outlook = "losing " + m.nameVoter() + " stops the cluster: it has the only vote; with three peers, any one may be lost"
	}
}

// findOutage lists the voters that do not answer or cannot write to their disks.
func (m *Mesh) findOutage() store.Outage {
	o := store.Outage{Kind: store.ErrNoQuorum}
	for _, p := range m.Machines() {
		if !p.Votes() {
			continue
		}
		o.Voters++
		if !p.Answers || len(p.Unreached) > 0 {
			o.Unreachable = append(o.Unreachable, p.Name)
		} else if p.Disk != nil && p.Disk.Full {
			o.DiskFull = append(o.DiskFull, p.Name)
		} else if p.Disk != nil && p.Disk.Error != "" {
			o.DiskFailed = append(o.DiskFailed, p.Name)
		}
	}
	return o
}

// CheckQuorum fails where nothing can be written: the error names the voters that
// are missing, its hint what brings them back.
func (m *Mesh) CheckQuorum() error {
	if m.Quorum {
		return nil
	}
	o := m.findOutage()
	var steps []string
	how := "`skein start --detach`"
	if slices.ContainsFunc(m.Witnesses, func(w Peer) bool { return slices.Contains(o.Unreachable, w.Name) }) {
		how += ", or `skein witness`,"
	}
	if len(o.Unreachable) > 0 {
		steps = append(steps, "start "+strings.Join(o.Unreachable, " or ")+" ("+how+" there)")
	}
	if len(o.DiskFull) > 0 {
		steps = append(steps, "free space on the disk of "+strings.Join(o.DiskFull, " or "))
	}
	if len(o.DiskFailed) > 0 {
		steps = append(steps, "repair the disk of "+strings.Join(o.DiskFailed, " or "))
	}
	if len(steps) == 0 {
		return &o
	}
	text := strings.Join(steps, ", or ")
	if len(o.Unreachable) > 0 {
		text += "; if they are lost for good, `skein recover` continues without them"
	}
	return hint.Add(&o, text)
}

func (m *Mesh) nameVoter() string {
	for _, p := range m.Peers {
		if p.Votes() {
			return p.Name
		}
	}
	return "the voter"
}
