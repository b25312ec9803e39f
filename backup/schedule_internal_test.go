package backup

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestNamesAreReadAsWritten(t *testing.T) {
	n := Name{Cluster: "1a2b3c4d", Incarnation: "5e6f7a8b", Created: time.Date(2026, 2, 3, 4, 5, 6, 0, time.UTC), Revision: 42, Peer: "node-1.example"}
	if got, ok := ParseName(n.String()); !ok || got != n {
		t.Errorf("%s is read as %+v, %v", n, got, ok)
	}
	for _, text := range []string{"", "notes", "skein-.backup", "skein-a-b-20260203T040506Z-x-p.backup", "skein-a-b-2026-1-p.backup", n.String() + "x"} {
		if got, ok := ParseName(text); ok {
			t.Errorf("%q is read as %+v", text, got)
		}
	}
}

func TestWhenTheNextBackupIsDue(t *testing.T) {
	at := func(text string) time.Time {
		when, err := time.Parse("2006-01-02 15:04", text)
		if err != nil {
			t.Fatal(err)
		}
		return when
	}
	now := at("2026-06-01 12:00")
	for _, c := range []struct {
		why, cron  string
		last, want time.Time
	}{
		{"the first one at once", "0 3 * * *", time.Time{}, time.Time{}},
		{"each night, in UTC", "0 3 * * *", at("2026-06-01 03:00").In(time.FixedZone("far", 9*3600)), at("2026-06-02 03:00")},
		{"so long after the last one", "@every 6h", at("2026-06-01 08:30"), at("2026-06-01 14:30")},
		{"one that was missed is overdue", "@every 6h", at("2026-05-01 00:00"), at("2026-05-01 06:00")},
		{"at once if the clock was ahead at the last one", "@every 6h", at("2031-01-01 00:00"), time.Time{}},
	} {
		s := Schedule{Cron: c.cron}
		if got := s.nextAfter(c.last, now); !got.Equal(c.want) {
			t.Errorf("%s: %v, want %v", c.why, got, c.want)
		}
	}
}

func TestASchedulesErrorsAreToldWhenItIsSet(t *testing.T) {
	good := Schedule{
		Target: Target{Location: "/backups"}, Cron: "@every 6h", Keep: 7,
		Recipient: "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p",
	}
	if err := good.Check(time.Now()); err != nil {
		t.Fatal(err)
	}
	for want, change := range map[string]func(*Schedule){
		"at least one backup":   func(s *Schedule) { s.Keep = 0 },
		"recipient":             func(s *Schedule) { s.Recipient = "me" },
		"absolute path":         func(s *Schedule) { s.Location = "backups" },
		`schedule "daily"`:      func(s *Schedule) { s.Cron = "daily" },
		"there is no such day":  func(s *Schedule) { s.Cron = "0 0 30 2 *" },
		"at most one backup a ": func(s *Schedule) { s.Cron = "@every 5s" },
	} {
		s := good
		change(&s)
		if err := s.Check(time.Now()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestOnlyOldBackupsOfTheOwnClusterAreSurplus(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2026, 1, n, 0, 0, 0, 0, time.UTC) }
	keep := func(cluster, incarnation string, revision int64, created time.Time) Kept {
		return Kept{Name: Name{Cluster: cluster, Incarnation: incarnation, Revision: revision, Created: created, Peer: "p"}}
	}
	all := []Kept{
		keep("ours", "now", 50, day(5)),
		keep("ours", "now", 40, day(9)), // made while the clock was ahead
		keep("ours", "now", 30, day(3)),
		keep("ours", "before", 20, day(2)),
		keep("ours", "before", 10, day(1)),
		keep("ours", "beside", 5, day(1)), // restored from a backup of ours, and lives
		keep("theirs", "now", 1, day(1)),
	}
	slices.Reverse(all)
	made := all[len(all)-1].Name
	for _, c := range []struct {
		keep int
		want []int64
	}{{1, []int64{40, 30, 20, 10}}, {3, []int64{20, 10}}, {5, nil}, {9, nil}} {
		var got []int64
		for _, k := range chooseSurplus(all, made, []string{"before"}, c.keep) {
			got = append(got, k.Revision)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("keep %d: %v go, want %v", c.keep, got, c.want)
		}
	}
	// Two peers that write at the same time must not delete each other's.
	both := []Kept{keep("ours", "now", 60, day(6)), keep("ours", "now", 60, day(6))}
	both[1].Peer = "q"
	if gone := slices.Concat(chooseSurplus(both, both[0].Name, nil, 1), chooseSurplus(both, both[1].Name, nil, 1)); len(gone) != 1 {
		t.Errorf("of two at the same time %v go, want one", gone)
	}
	// The one just made stays, though a clock and a revision say that it is the oldest.
	if got := chooseSurplus(all, keep("ours", "now", 30, day(3)).Name, nil, 1); len(got) != 2 {
		t.Errorf("%v go", got)
	}
}
