package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/backup"
)

// scheduleFlags holds the flags of `skein snapshot schedule`.
type scheduleFlags struct {
	key   snapshotKey
	out   output
	to    backup.Target
	cron  string
	every lifetime
	keep  int
	off   bool
}

// settings are the flags that change the schedule.
func (*scheduleFlags) settings() []string {
	return []string{"to", "endpoint", "every", "cron", "keep", "key-file", "recipient"}
}

func newSnapshotSchedule(c Config) *cobra.Command {
	var f scheduleFlags
	cmd := &cobra.Command{
		Use:   "schedule",
		Short: "Schedule automatic backups, or show their status",
		Long: "schedule makes the cluster back itself up regularly, encrypted for your public key, and delete old backups once a newer one is " +
			"complete. Without flags it shows the schedule and the latest backups. With a directory each peer keeps its own backups, " +
			"so that losing one machine does not lose them all; a shared directory gets one copy. The directory must exist on every peer. " +
			"For a bucket the cluster takes the credentials that the AWS tools would use here, from AWS_ACCESS_KEY_ID and " +
			"AWS_SECRET_ACCESS_KEY or ~/.aws/credentials, and stores them encrypted.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := f.out.checkFormat(); err != nil {
				return err
			}
			change := false
			for _, name := range f.settings() {
				change = change || cmd.Flags().Changed(name)
			}
			if change && f.off {
				return errors.New("--off cannot be used with other flags")
			}
			return c.applySchedule(cmd.Context(), &f, change)
		},
	}
	fs := cmd.Flags()
	fs.StringVar(&f.to.Location, "to", "", "where backups are kept: a directory on each peer, or s3://BUCKET/PREFIX")
	addEndpointFlag(fs, &f.to.Endpoint)
	fs.Var(&f.every, "every", "time between two backups, such as 6h or 1d")
	fs.StringVar(&f.cron, "cron", "", `or when they are made, as a cron expression in UTC, such as "30 3 * * *"`)
	fs.IntVar(&f.keep, "keep", 0, "number of backups to keep (default 7)")
	f.key.addFlag(fs)
	fs.StringVar(&f.key.recipient, "recipient", "", "public key to encrypt backups for, instead of --key-file")
	fs.BoolVar(&f.off, "off", false, "stop making backups; existing ones are kept")
	f.out.addFlag(fs)
	return cmd
}

// applySchedule changes the schedule by the flags, if change or --off says so, and shows it.
func (c Config) applySchedule(ctx context.Context, f *scheduleFlags, change bool) error {
	var st backup.State
	r := meshRequest{verb: "GET", path: backup.Path, what: "backup schedule"}
	if err := c.askMesh(ctx, r, &st); err != nil {
		return err
	}
	switch {
	case f.off:
		r.verb, r.done = "DELETE", "no more backups are made"
	case change:
		s, err := f.changeSchedule(st.Schedule)
		if err != nil {
			return err
		}
		raw, err := json.Marshal(s)
		if err != nil {
			return fmt.Errorf("encode the schedule: %w", err)
		}
		r.verb, r.body, r.done = "PUT", bytes.NewReader(raw), "the cluster makes backups"
	}
	if r.body != nil || f.off {
		st = backup.State{}
		if err := c.askMesh(ctx, r, &st); err != nil {
			return err
		}
	}
	if change {
		if err := c.awaitFirstBackup(ctx, &st); err != nil {
			return err
		}
	}
	if f.off && f.out.format == "" { // it has been told
		return nil
	}
	if st.Schedule == nil && f.out.format == "" {
		_, err := fmt.Fprintln(c.Streams.ErrOut, c.spellCommands("no backups are scheduled; see `skein snapshot schedule --help`"))
		return err
	}
	if err := f.out.writeResult(c.Streams.Out, st, func(w io.Writer) { printSchedule(w, st) }); err != nil || !change {
		return err
	}
	return c.judgeFirstBackup(st)
}

// judgeFirstBackup fails if the first backup of a new schedule has: setting it has only listed the place.
func (c Config) judgeFirstBackup(st backup.State) error {
	switch {
	case !st.Newest().IsZero():
	case st.Problem != "":
		return hint.Add(fmt.Errorf("the schedule is set, but no backup was made: %s", st.Problem), "the cluster will retry; `skein snapshot schedule` shows the status")
	default:
		c.stepPrinter()("the first backup is not done yet: `skein snapshot schedule` shows the status")
	}
	return nil
}

// changeSchedule returns the schedule that the flags make of the present one, which may be nil.
func (f *scheduleFlags) changeSchedule(now *backup.Schedule) (*backup.Schedule, error) {
	next := backup.Schedule{Keep: 7}
	if now != nil {
		next = *now
	}
	if f.to != (backup.Target{}) {
		next.Target = backup.Target{Location: cmp.Or(f.to.Location, next.Location), Endpoint: f.to.Endpoint}
		if err := next.FindStore(); err != nil {
			return nil, err
		}
		if now != nil && next.Shared() { // another bucket is in the same store, unless one is named
			next.Endpoint = cmp.Or(next.Endpoint, now.Endpoint)
		}
	}
	next.Keep = cmp.Or(f.keep, next.Keep)
	switch {
	case f.every != 0 && f.cron != "":
		return nil, errors.New("--every and --cron: want one of them")
	case f.every != 0:
		next.Cron = "@every " + time.Duration(f.every).String()
	case f.cron != "":
		next.Cron = f.cron
	}
	if f.key != (snapshotKey{}) || next.Recipient == "" {
		if f.key.recipient == "" {
			to, err := f.key.findRecipient()
			if err != nil {
				return nil, err
			}
			f.key.recipient = fmt.Sprint(to)
		}
		next.Recipient = f.key.recipient
	}
	switch {
	case next.Location == "":
		return nil, hint.Add(errors.New("--to: where are the backups to be kept?"), "a directory that exists on every peer, or s3://BUCKET/PREFIX")
	case next.Cron == "":
		return nil, hint.Add(errors.New("how often are backups to be made?"), "for example --every 6h")
	}
	return &next, next.Check(time.Now())
}

// firstWithin is how long the command waits to tell how the first backup went.
const firstWithin = 20 * time.Second

// awaitFirstBackup waits until a backup was made, or has failed, by the new schedule.
func (c Config) awaitFirstBackup(ctx context.Context, st *backup.State) error {
	for end := time.Now().Add(firstWithin); len(st.Results) == 0 && time.Now().Before(end); {
		if err := sleep.For(ctx, 200*time.Millisecond); err != nil {
			return err
		}
		if err := c.askMesh(ctx, meshRequest{verb: "GET", path: backup.Path, what: "backup schedule"}, st); err != nil {
			return err
		}
	}
	return nil
}

func printSchedule(w io.Writer, st backup.State) {
	escapeFields(&st)
	when, every := strings.CutPrefix(st.Schedule.Cron, "@every ")
	if d, err := time.ParseDuration(when); every && err == nil {
		l := lifetime(d)
		when = "every " + strings.TrimSuffix(strings.TrimSuffix(l.String(), "0s"), "0m")
	}
	_, _ = fmt.Fprintf(w, "LOCATION\tWHEN\tKEEP\tNEXT\n%s\t%s\t%d\t%s\n", st.Schedule.Location, when, st.Schedule.Keep, formatTime(st.Next, "now"))
	if len(st.Results) > 0 {
		_, _ = fmt.Fprint(w, "\nPEER\tNEWEST\tSIZE\tFAILS SINCE\tWHY\n")
	}
	for _, r := range st.Results {
		_, _ = fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", r.Peer, formatTime(r.Created, "-"), units.HumanSize(float64(r.Bytes)), formatTime(r.Since, "-"), orDash(r.Error))
	}
	if len(st.Results) == 0 && st.Problem != "" {
		_, _ = fmt.Fprintf(w, "\n%s\n", st.Problem)
	}
}

func formatTime(t time.Time, zero string) string {
	if t.IsZero() {
		return zero
	}
	return t.UTC().Format(time.RFC3339)
}
