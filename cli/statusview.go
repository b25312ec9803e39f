package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/userfile"
)

// printMesh writes the mesh's outlook, a table of its peers, and for each trouble its
// remedy.
func printMesh(w io.Writer, m *status.Mesh, now time.Time) error {
	mark := ""
	if voters := countVoters(m.Machines()); !m.Quorum || voters > 1 && m.Tolerates == 0 {
		mark = "WARNING: " // of the mesh; the peers' troubles stand below
	}
	if _, err := fmt.Fprintf(w, "cluster %.8s: %s%s\n\n", cmp.Or(m.Cluster, "unknown"), mark, m.Outlook); err != nil {
		return err
	}
	version, same := commonVersion(m.Peers)
	tw := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	head := "NAME\tSTATUS\tSINCE\tADDRESS\tVOTES\tLEADS"
	workers := slices.ContainsFunc(m.Machines(), func(p status.Peer) bool { return p.Worker || p.Witness })
	if workers {
		head += "\tCLASS"
	}
	if !same {
		head += "\tVERSION"
	}
	_, _ = fmt.Fprintln(tw, head) // Flush tells of errors
	here := false
	for _, p := range m.Machines() {
		name := p.Name
		if p.Here {
			name, here = name+" *", true
		}
		row := []string{name, p.Status, formatAge(p.StatusSince, now), orDash(p.Address), orDash(showVote(p)), orDash(listLeaderships(m, p))}
		if workers {
			row = append(row, showClass(p))
		}
		if !same {
			row = append(row, orDash(p.Version))
		}
		_, _ = fmt.Fprintln(tw, strings.Join(row, "\t"))
	}
	if err := tw.Flush(); err != nil {
		return err
	}
	var notes []string
	if here {
		notes = append(notes, "* this machine")
	}
	for _, p := range m.Peers {
		if slices.ContainsFunc(p.Conditions, func(c status.Condition) bool { return c.Type == status.UserspaceProxy && c.Status == "True" }) {
			notes = append(notes, fmt.Sprintf("%s forwards Services in user space (`skein status %s`)", p.Name, p.Name))
		}
	}
	if vip := m.VIP; vip != nil {
		notes = append(notes, cmp.Or(vip.Peer, "no peer")+" answers at "+vip.Address)
	}
	if b := m.Backups; b != nil && !b.Newest.IsZero() {
		notes = append(notes, "newest backup "+formatAge(b.Newest, now)+" ago")
	}
	if same && version != "" {
		notes = append(notes, "all run "+version)
	}
	if len(notes) > 0 {
		if _, err := fmt.Fprintln(w, strings.Join(notes, "; ")); err != nil {
			return err
		}
	}
	printFirewalls(w, m.Machines())
	printUnusedFiles(w, m.Peers)
	printOrphans(w, m.Peers)
	return printConcerns(w, m, now)
}

// printFirewalls prints the advice on this machine's firewall, and on those that Skein cannot configure.
func printFirewalls(w io.Writer, all []status.Peer) {
	for _, p := range all {
		for _, c := range p.Conditions {
			if c.Type == status.HostFirewall && c.Status == "True" && (p.Here || c.Reason == status.FirewallNotConfigured) {
				_, _ = fmt.Fprintf(w, "%s: %s\n", p.Name, c.Message)
			}
		}
	}
}

// printUnusedFiles prints the files that machines do not use as they were written.
func printUnusedFiles(w io.Writer, peers []status.Peer) {
	for _, p := range peers {
		for _, c := range p.Conditions {
			if c.Type == userfile.NotUsedCondition && c.Status == "True" {
				_, _ = fmt.Fprintf(w, "%s: warning: %s\n", p.Name, c.Message)
			}
		}
	}
}

// printConcerns prints what stands below the machines: keys, the store's quota, links, troubles and backups.
func printConcerns(w io.Writer, m *status.Mesh, now time.Time) error {
	if m.Rotation != "" {
		if _, err := fmt.Fprintln(w, "keys: "+m.Rotation); err != nil {
			return err
		}
	}
	if message, remedy := m.Store.WarnOfQuota(); message != "" {
		if _, err := fmt.Fprintf(w, "\nstore: %s\n  > %s\n", message, remedy); err != nil {
			return err
		}
	}
	if len(m.Links) > 0 {
		links := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
		_, _ = fmt.Fprintln(links) // Flush tells of errors
		printLinks(links, status.Links{Name: m.Name, Links: m.Links}, now)
		if err := links.Flush(); err != nil {
			return err
		}
	}
	if err := printTroubles(w, m.Machines()); err != nil || m.Backups == nil || m.Backups.Problem == "" {
		return err
	}
	_, err := fmt.Fprintf(w, "\nbackups to %s: %s\n  > `skein snapshot schedule` shows since when\n", m.Backups.Location, m.Backups.Problem)
	return err
}

func printTroubles(w io.Writer, peers []status.Peer) error {
	gap := "\n"
	for _, p := range peers {
		for _, t := range p.Troubles {
			text := gap + p.Name + ": " + t.Message + "\n"
			if t.Remedy != "" {
				text += "  > " + t.Remedy + "\n"
			}
			if _, err := io.WriteString(w, text); err != nil {
				return err
			}
			gap = ""
		}
	}
	return nil
}

// printPeer writes all that is known of one peer.
func printPeer(w io.Writer, m *status.Mesh, p status.Peer, now time.Time) error {
	tw := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	line := func(name, value string) { _, _ = fmt.Fprintf(tw, "%s:\t%s\n", name, orDash(value)) }
	line("Name", p.Name)
	line("Status", p.Status+", for "+formatAge(p.StatusSince, now))
	line("Address", p.Address)
	line("Version", p.Version)
	line("Votes", showVote(p))
	line("Leads", listLeaderships(m, p))
	if d := p.Disk; d != nil && d.SizeBytes > 0 {
		line("Disk", fmt.Sprintf("%d %% full, %.1f of %.1f GB free", d.Used(), float64(d.FreeBytes)/1e9, float64(d.SizeBytes)/1e9))
	}
	if !p.CertificateExpires.IsZero() {
		line("Certificate", "until "+p.CertificateExpires.Format(time.DateOnly)+", renewed automatically before then")
	}
	line("Log", p.Log)
	if len(p.Conditions) > 0 {
		_, _ = fmt.Fprintln(tw, "\nCONDITION\tSTATUS\tSINCE\tREASON\tMESSAGE")
		for _, c := range p.Conditions {
			_, _ = fmt.Fprintf(tw, "%s\t%s\t%s\t%s\t%s\n", c.Type, c.Status, formatAge(c.Since, now), orDash(c.Reason), c.Message)
		}
	}
	if err := tw.Flush(); err != nil {
		return err
	}
	return printTroubles(w, []status.Peer{p})
}

// commonVersion returns the version that the peers report; same is false if they
// differ.
func commonVersion(peers []status.Peer) (version string, same bool) {
	for _, p := range peers {
		if p.Version != "" && version != "" && p.Version != version {
			return "", false
		}
		version = cmp.Or(version, p.Version)
	}
	return version, true
}

// showClass returns the class of the peer's record in lower case.
func showClass(p status.Peer) string {
	if p.Worker {
		return "worker"
	}
	if p.Witness {
		return "witness"
	}
	return "full"
}

func showVote(p status.Peer) string {
	if p.Vote != "" {
		return p.Vote
	}
	if p.Votes() {
		return "yes"
	}
	return ""
}

func countVoters(peers []status.Peer) (n int) {
	for _, p := range peers {
		if p.Votes() {
			n++
		}
	}
	return n
}

// listLeaderships names what the peer leads: the store, the scheduler, the controllers.
func listLeaderships(m *status.Mesh, p status.Peer) string {
	var out []string
	for _, l := range []struct{ what, who string }{
		{"store", m.Leaders.Store}, {"scheduler", m.Leaders.Scheduler}, {"controllers", m.Leaders.Controllers},
	} {
		if l.who == p.Name && l.who != "" {
			out = append(out, l.what)
		}
	}
	return strings.Join(out, ", ")
}

func formatAge(t, now time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return duration.HumanDuration(max(0, now.Sub(t)))
}

func orDash(s string) string { return cmp.Or(s, "-") }

func findPeer(m *status.Mesh, is func(status.Peer) bool) *status.Peer {
	if i := slices.IndexFunc(m.Peers, is); i >= 0 {
		return &m.Peers[i]
	}
	if i := slices.IndexFunc(m.Witnesses, is); i >= 0 {
		return &m.Witnesses[i]
	}
	return nil
}

// lastLines bounds the lines that --logs shows.
const lastLines = 15

func printLog(w io.Writer, local *localPeer) error {
	path := local.LogFile
	lines, err := lastTroubles(path, lastLines)
	if err != nil {
		return err
	}
	title := "the last errors and warnings in " + path
	if len(lines) == 0 {
		title = "no errors or warnings in " + path
	}
	_, err = fmt.Fprintf(w, "\n%s\n", strings.Join(append([]string{title}, lines...), "\n"))
	return err
}
