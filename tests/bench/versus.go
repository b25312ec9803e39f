package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"skein.dev/skein/api/sleep"
)

// versusCommand is the first argument that makes this program measure upstream and Skein in turn.
const versusCommand = "versus"

// cluster is a control plane that is measured.
type cluster interface {
	applyLoad(ctx context.Context, args ...string) (loadResult, error)
	readUsage(ctx context.Context) (usage, error)
}

func (l *lab) applyLoad(ctx context.Context, args ...string) (loadResult, error) {
	return l.runLoad(ctx, "p1", args...)
}

func (l *lab) readUsage(ctx context.Context) (usage, error) { return l.daemonUsage(ctx, "p1") }

// comparison is one row of the table.
type comparison struct {
	what, goal      string
	lessIsBetter    bool
	upstream, skein []float64 // one for each round
}

// versus holds the rows in the order in which they were first measured.
type versus struct {
	bench

	programs string
	rows     []*comparison
}

// trial is one cluster's part in one round. Its first error stays, and ends it.
type trial struct {
	*versus
	cluster

	isUpstream bool
	err        error
}

func versusMain(ctx context.Context, args []string) error {
	v, fs := &versus{}, flag.NewFlagSet(versusCommand, flag.ContinueOnError)
	fs.StringVar(&v.skein, "skein", "bin/skein", "the program to measure")
	fs.StringVar(&v.images, "images", "build/images", "directory of the example images")
	fs.StringVar(&v.programs, "upstream", "build/versus", "directory of upstream's programs; empty: Skein alone")
	fs.DurationVar(&v.each, "each", 3*time.Second, "length of each load")
	rounds, page := fs.Int("rounds", 5, "how often each is measured"), fs.String("page", "", "Markdown file whose table is replaced")
	sections := []string{"api", "three", "scheduler", "large", "memory"}
	only := fs.String("only", strings.Join(sections, ","), "sections to run, by commas")
	if err := fs.Parse(args); err != nil {
		return fmt.Errorf("parse flags: %w", err)
	}
	v.only = strings.Split(*only, ",")
	for _, name := range v.only {
		if !slices.Contains(sections, name) {
			return fmt.Errorf("no section %q: want some of %v", name, sections)
		}
	}
	load := loadAverage()
	failed := v.measureAll(ctx, *rounds) // what was measured before is printed all the same
	var table strings.Builder
	v.writeTable(&table)
	_, _ = fmt.Fprintf(&table, "\nMeasured on %d cores with `-rounds %d -each %v -only %s`. The load average at the start was %s.\n",
		runtime.NumCPU(), *rounds, v.each, *only, load)
	if _, err := io.WriteString(os.Stdout, table.String()); err != nil || failed != nil || *page == "" {
		return errors.Join(failed, err)
	}
	return replaceBetweenMarks(*page, "<!-- versus -->\n", table.String())
}

func (v *versus) measureAll(ctx context.Context, rounds int) error {
	for round := range rounds {
		_, _ = fmt.Fprintf(os.Stderr, "round %d of %d\n", round+1, rounds)
		if err := v.runRound(ctx); err != nil {
			return err
		}
	}
	if v.wantsAny("memory") {
		return v.compareMemory(ctx)
	}
	return nil
}

func (v *versus) runRound(ctx context.Context) error {
	if v.wantsAny("api", "three") {
		if err := v.runOnBoth(ctx, (*trial).measureAPI); err != nil {
			return err
		}
	}
	if v.wantsAny("three") {
		err := v.withLab(ctx, 3, func(ctx context.Context, l *lab) error {
			t := &trial{versus: v, cluster: l, err: sleep.For(ctx, settling)}
			t.warmUp(ctx)
			t.measureCreates(ctx, threePeers)
			return t.err
		})
		if err != nil {
			return err
		}
	}
	if v.wantsAny("scheduler", "large") {
		return v.runOnBoth(ctx, (*trial).measureScheduler)
	}
	return nil
}

// settling is when a new daemon gives back the memory of its start, and sets its collector's pace.
const settling = 15 * time.Second

// runOnBoth measures a new upstream cluster, and when that has ended a new mesh of one.
func (v *versus) runOnBoth(ctx context.Context, measure func(*trial, context.Context)) error {
	run := func(ctx context.Context, c cluster) error {
		_, isUpstream := c.(*upstream)
		t := &trial{versus: v, cluster: c, isUpstream: isUpstream}
		t.warmUp(ctx)
		measure(t, ctx)
		return t.err
	}
	if v.programs != "" {
		if err := withUpstream(ctx, v.programs, run); err != nil {
			return fmt.Errorf("upstream: %w", err)
		}
	}
	return v.withLab(ctx, 1, func(ctx context.Context, l *lab) error {
		if err := sleep.For(ctx, settling); err != nil {
			return err
		}
		return run(ctx, l)
	})
}

func (t *trial) warmUp(ctx context.Context) {
	t.runLoad(ctx, "-kind", "create", "-workers", "16", "-limit", "2s")
}

// runLoad returns nothing after an error. A figure with failed requests would be none.
func (t *trial) runLoad(ctx context.Context, args ...string) (res loadResult) {
	if t.err == nil {
		if res, t.err = t.applyLoad(ctx, args...); res.Errors > 0 {
			t.err = fmt.Errorf("load %v%s", args, describeErrors(res))
		}
	}
	return res
}

func (t *trial) recordValue(what, goal string, value float64) {
	if t.err != nil {
		return
	}
	i := slices.IndexFunc(t.rows, func(c *comparison) bool { return c.what == what })
	if i < 0 {
		i, t.rows = len(t.rows), append(t.rows, &comparison{what: what, goal: goal, lessIsBetter: !strings.Contains(what, "/s")})
	}
	if row := t.rows[i]; t.isUpstream {
		row.upstream = append(row.upstream, value)
	} else {
		row.skein = append(row.skein, value)
	}
}

const onePeer, threePeers = "", ", three peers on the same cores"

func (t *trial) measureCreates(ctx context.Context, mesh string) {
	goals := map[string]string{onePeer: "3", threePeers: "2"}
	for _, workers := range []string{"1", "16", "64"} {
		rate := t.runLoad(ctx, "-kind", "create", "-workers", workers, "-limit", t.each.String()).ratePerSecond()
		t.recordValue("creates/s at concurrency "+workers+mesh, goals[mesh], rate)
		if t.isUpstream && t.wantsAny("three") { // one upstream stands against both
			t.recordValue("creates/s at concurrency "+workers+threePeers, goals[threePeers], rate)
		}
	}
}

func (t *trial) measureAPI(ctx context.Context) {
	if t.measureCreates(ctx, onePeer); !t.wantsAny("api") {
		return
	}
	t.recordValue("GET/s at concurrency 32, linearizable", "4", t.runLoad(ctx, "-kind", "get", "-workers", "32", "-limit", t.each.String()).ratePerSecond())
	t.fillNamespace(ctx, "bench", listSize)
	for _, media := range []string{"vnd.kubernetes.protobuf", "json"} {
		list, what := []string{"-kind", "list", "-accept", "application/" + media, "-limit", (t.each / 2).String()}, "LIST of 10,000 in "+strings.TrimPrefix(media, "vnd.kubernetes.")
		t.recordValue(what+", ms", "2.5", t.runLoad(ctx, list...).P50)
		t.recordValue(what+" with gzip, ms", "2", t.runLoad(ctx, append(list, "-gzip")...).P50)
	}
	res := t.runLoad(ctx, "-kind", "watch", "-workers", strconv.Itoa(watchers), "-count", "50", "-limit", "2m")
	t.recordValue("1,000 watchers in JSON, from create to event, p50 ms", "2", res.P50)
	t.recordValue("1,000 watchers in JSON, from create to event, p99 ms", "2", res.P99)
}

func (t *trial) fillNamespace(ctx context.Context, name string, count int) {
	t.createAll(ctx, count, "-kind", "fill", "-namespace", name, "-workers", strconv.Itoa(fillWorkers))
}

// createAll runs a load that must make count objects.
func (t *trial) createAll(ctx context.Context, count int, args ...string) {
	res := t.runLoad(ctx, append(args, "-count", strconv.Itoa(count), "-limit", fillWithin)...)
	t.err = checkComplete(res, t.err, count)
}

func (t *trial) measureScheduler(ctx context.Context) {
	schedule := func(workload string, pods int, more ...string) loadResult {
		return t.runLoad(ctx, append([]string{"-kind", "schedule", "-name", workload, "-count", strconv.Itoa(pods), "-workers", "32", "-limit", "5m"}, more...)...)
	}
	t.createAll(ctx, 1000, "-kind", "nodes", "-workers", "16")
	res := schedule("SchedulingBasic", 100, "-workers", "1")
	t.recordValue("one pod, from create to bound, p50 ms", "2.4", res.P50)
	t.recordValue("one pod, from create to bound, p99 ms", "2.4", res.P99)
	t.recordValue("pods/s created and bound, 1,000 nodes", "5", schedule("SchedulingBasic", 2000).ratePerSecond())
	if !t.wantsAny("large") {
		return
	}
	t.createAll(ctx, 5000, "-kind", "nodes", "-workers", "16")
	for _, workload := range listWorkloads() {
		t.recordValue("pods/s, 5,000 nodes, "+workload.name, "", schedule(workload.name, workload.pods).ratePerSecond())
	}
}

// compareMemory fills one cluster after the other, and has both come to rest together.
func (v *versus) compareMemory(ctx context.Context) error {
	const objects = 50_000
	compare := func(ctx context.Context, all ...*trial) (errs error) {
		record := func(t *trial, when, goal string) {
			u, err := t.readUsage(ctx)
			t.recordValue("RSS "+when+", MiB", goal, float64(u.rss)/1024)
			t.recordValue("anonymous memory "+when+", MiB", "", float64(u.anon)/1024)
			errs = errors.Join(errs, t.err, err)
		}
		for _, t := range all {
			t.fillNamespace(ctx, "held", objects)
			record(t, "after writing 50,000 objects", "2")
		}
		errs = errors.Join(errs, sleep.For(ctx, atRest))
		for _, t := range all {
			record(t, atRest.String()+" later", "4")
		}
		return errs
	}
	return v.withLab(ctx, 1, func(ctx context.Context, l *lab) error {
		own := &trial{versus: v, cluster: l}
		if v.programs == "" {
			return compare(ctx, own)
		}
		return withUpstream(ctx, v.programs, func(ctx context.Context, u cluster) error {
			return compare(ctx, &trial{versus: v, cluster: u, isUpstream: true}, own)
		})
	})
}

// writeTable writes Markdown. The ratio is the median of those of the rounds, and above 1 where Skein is better.
func (v *versus) writeTable(w *strings.Builder) {
	w.WriteString("| Measurement | Upstream | Skein | Ratio | Lowest and highest ratio | Goal for the ratio |\n|---|---|---|---|---|---|\n")
	for _, c := range v.rows {
		var ratios []float64
		for i := range min(len(c.upstream), len(c.skein)) {
			ratio := c.skein[i] / c.upstream[i]
			if c.lessIsBetter {
				ratio = 1 / ratio
			}
			ratios = append(ratios, ratio)
		}
		ratio := "|"
		if len(ratios) > 0 {
			ratio = fmt.Sprintf("%.1f | %.1f, %.1f", findMedian(ratios), slices.Min(ratios), slices.Max(ratios))
		}
		_, _ = fmt.Fprintf(w, "| %s | %s | %s | %s | %s |\n", c.what, formatValue(findMedian(c.upstream)), formatValue(findMedian(c.skein)), ratio, c.goal)
	}
}

// findMedian returns 0 for no values.
func findMedian(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// replaceBetweenMarks replaces what a file has between the two lines that are mark.
func replaceBetweenMarks(path, mark, text string) error {
	raw, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("read page: %w", err)
	}
	parts := strings.Split(string(raw), mark)
	if len(parts) != 3 {
		return fmt.Errorf("%s must have the line %q twice", path, mark)
	}
	return os.WriteFile(path, []byte(parts[0]+mark+text+mark+parts[2]), 0o644)
}
