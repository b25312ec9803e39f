// Command bench measures what a mesh costs and what it does, on labs that it
// makes in a directory of its own and takes down again, and prints a table of
// the figures beside their goals.
//
// Its invariant: every loop ends after a count or a time, nothing leaves
// loopback and the labs' namespaces, and no lab outlives the program unless it
// is killed outright.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

// options are the flags.
type options struct {
	skein, images, output, crds string
	only                        []string
	idle, each, within          time.Duration
	losses, services            int
}

// sectionNames returns the values of -only, in the order in which they run.
func sectionNames() []string {
	return []string{"size", "up", "ready", "pod", "create", "get", "list", "watch", "memory", "kinds", "idle", "dns", "many", "losses", "large"}
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) > 0 && args[0] == loadCommand {
		return loadMain(ctx, args[1:], os.Stdout)
	}
	if len(args) > 0 && args[0] == versusCommand {
		return versusMain(ctx, args[1:])
	}
	o, err := parseOptions(args)
	if err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return errors.New("a lab needs root")
	}
	r := newReport()
	r.Commit = describeCommit(ctx)
	b := &bench{options: o, report: r}
	err = b.runSections(ctx)
	r.noteLoad()
	old, oldErr := r.loadPrevious(historyDir)
	err = errors.Join(err, oldErr, r.saveTo(historyDir))
	if o.output == "json" {
		return errors.Join(err, r.writeJSON(os.Stdout))
	}
	return errors.Join(err, r.writeTable(os.Stdout, old))
}

func parseOptions(args []string) (options, error) {
	var o options
	fs := flag.NewFlagSet("bench", flag.ContinueOnError)
	fs.StringVar(&o.skein, "skein", "bin/skein", "the program to measure")
	fs.StringVar(&o.images, "images", "build/images", "directory of the example images")
	fs.StringVar(&o.crds, "crds", "", "directory of the definitions that the section kinds installs; default: those of the Gateway API")
	fs.StringVar(&o.output, "o", "table", "table or json")
	only := fs.String("only", strings.TrimSuffix(strings.Join(sectionNames(), ","), ",large"), "sections to run, by commas; large, which takes 20 GiB, only if it is named")
	fs.IntVar(&o.services, "services", 10000, "of the large mesh, each with 15 pods")
	fs.DurationVar(&o.within, "within", 50*time.Minute, "when the large mesh is left as it is")
	fs.DurationVar(&o.idle, "idle", 10*time.Minute, "length of the idle window")
	fs.DurationVar(&o.each, "each", 10*time.Second, "length of each load")
	fs.IntVar(&o.losses, "losses", 10, "how often the leader loses its power")
	if err := fs.Parse(args); err != nil {
		return o, fmt.Errorf("parse flags: %w", err)
	}
	o.only = strings.Split(*only, ",")
	for _, s := range o.only {
		if !slices.Contains(sectionNames(), s) {
			return o, fmt.Errorf("section %q: there are %s", s, strings.Join(sectionNames(), ", "))
		}
	}
	if o.output != "table" && o.output != "json" {
		return o, fmt.Errorf("output %q: want table or json", o.output)
	}
	if o.idle <= 0 || o.each <= 0 || o.losses <= 0 {
		return o, errors.New("-idle, -each and -losses must be positive")
	}
	return o, nil
}

// bench runs the sections.
type bench struct {
	options
	report *report
}

func (b *bench) wantsAny(sections ...string) bool {
	return slices.ContainsFunc(sections, func(s string) bool { return slices.Contains(b.only, s) })
}

// runSections runs every wanted section: those of a single peer on one lab,
// those of three on another. A section that fails does not stop the others.
func (b *bench) runSections(ctx context.Context) error {
	var errs []error
	if b.wantsAny("size") {
		errs = append(errs, b.reportSizes())
	}
	if b.wantsAny("up", "ready", "pod", "create", "get") {
		errs = append(errs, b.withLab(ctx, 1, b.onOne))
	}
	if b.wantsAny("list", "watch", "memory") && ctx.Err() == nil { // full of objects: a lab of their own
		errs = append(errs, b.withLab(ctx, 1, b.onFull))
	}
	if b.wantsAny("kinds") && ctx.Err() == nil {
		errs = append(errs, b.withLab(ctx, 3, b.reportKinds))
	}
	if b.wantsAny("idle") && ctx.Err() == nil {
		errs = append(errs, b.reportIdleMeshes(ctx))
	}
	if b.wantsAny("dns", "create", "get") && ctx.Err() == nil {
		errs = append(errs, b.withLab(ctx, 3, b.onThree))
	}
	if b.wantsAny("many") && ctx.Err() == nil {
		errs = append(errs, b.withLab(ctx, 1, b.onMany))
	}
	if b.wantsAny("losses") && ctx.Err() == nil {
		errs = append(errs, b.withLab(ctx, 3, b.reportLosses))
	}
	if b.wantsAny("large") && ctx.Err() == nil {
		errs = append(errs, b.withLab(ctx, 3, b.onLarge))
	}
	return errors.Join(errs...)
}

func (b *bench) onOne(ctx context.Context, l *lab) error {
	var errs []error
	if b.wantsAny("up") {
		b.report.addFigure("up", "skein up to Ready, one peer (with the lab's own work)", l.upTook.Seconds(), "s", "3")
	}
	if b.wantsAny("pod") {
		errs = append(errs, b.reportPods(ctx, l))
	}
	errs = append(errs, b.reportRequests(ctx, l, "p1", "one peer"))
	if b.wantsAny("ready") && ctx.Err() == nil { // last: it stops the daemon
		errs = append(errs, b.reportReady(ctx, l, "p1"))
	}
	return errors.Join(errs...)
}

// onFull measures a peer that holds objects; each step adds to what is there.
func (b *bench) onFull(ctx context.Context, l *lab) error {
	var errs []error
	if b.wantsAny("memory") {
		errs = append(errs, b.reportMemory(ctx, l, "of a new peer"))
	}
	if b.wantsAny("list", "watch") {
		errs = append(errs, b.reportLists(ctx, l))
	}
	if b.wantsAny("memory") && ctx.Err() == nil {
		errs = append(errs, b.fullMemory(ctx, l))
	}
	return errors.Join(errs...)
}

func (b *bench) onThree(ctx context.Context, l *lab) error {
	var errs []error
	if b.wantsAny("dns") {
		errs = append(errs, b.reportDNS(ctx, l))
	}
	if b.wantsAny("create", "get") {
		m, err := l.meshStatus(ctx, "p1")
		if err != nil {
			return errors.Join(append(errs, err)...)
		}
		leader, follower := m.Leaders.Store, ""
		for _, name := range l.peers {
			if name != leader {
				follower = name
			}
		}
		errs = append(errs,
			b.reportRequests(ctx, l, leader, "leader of three"), b.reportRequests(ctx, l, follower, "follower of three"))
	}
	return errors.Join(errs...)
}
