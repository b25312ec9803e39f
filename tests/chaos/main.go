// Command chaos has a lab of peers suffer one fault after the other while clients use it, and
// checks that all they saw fits what is promised (docs/reference/guarantees.md): `make chaos`.
// With -load it keeps all peers busy instead: `make chaos-load`.
//
// Its invariant: the seed alone decides which faults come, on whom and for how long.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"skein.dev/skein/tests/linear"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := runChaos(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "chaos:", err)
		os.Exit(1)
	}
}

// run is one run of the program.
type run struct {
	mesh     *mesh
	seed     uint64
	unfenced bool   // the run is to show two writers
	requests string // the directory of the files that the asking pods write
	begun    time.Time
	history  linear.History
	watched  watched
	writes   writes
	database database
	syncs    slowSyncs
	// lateWrites counts what pods of the database wrote after they were replaced.
	lateWrites int
}

func runChaos(ctx context.Context) (failure error) {
	minutes := flag.Float64("minutes", 30, "how long faults go on")
	most := flag.Int("faults", 0, "end after so many faults; 0: when the time is over")
	peers := flag.Int("peers", 5, "how many peers the lab has")
	seed := flag.Uint64("seed", uint64(time.Now().Unix()), "which faults come")
	only := flag.String("only", "", "kinds of faults or loads, separated by commas; empty: all")
	unfenced := flag.Bool("unfenced", false, "instead of faults, show that two pods of the database are seen if there are two")
	loaded := flag.Bool("load", false, "loads on all peers instead of faults on some: the cluster is to go on through them")
	flag.Parse()
	length := time.Duration(*minutes * float64(time.Minute))
	kinds, err := selectFaultKinds(*only)
	var loads []load
	if *loaded {
		loads, err = selectLoads(*only)
	}
	if err != nil {
		return err
	}
	program, err := filepath.Abs("bin/skein")
	if err != nil {
		return fmt.Errorf("find the program: %w", err)
	}
	dir, err := os.MkdirTemp("", "chaos-") // short: sockets live below it
	if err != nil {
		return fmt.Errorf("make directory: %w", err)
	}
	r := &run{
		mesh: &mesh{program: program, dir: dir, images: "build/images"}, seed: *seed,
		unfenced: *unfenced, database: database{dir: dir + ".disks"},
		requests: dir + ".requests", watched: watched{acknowledged: map[int64]string{}},
	}
	for i := range *peers {
		r.mesh.names = append(r.mesh.names, fmt.Sprintf("p%d", i+1))
	}
	defer func() {
		if failure != nil {
			keepLogs(dir)
		}
		if _, err := r.mesh.runLab(context.WithoutCancel(ctx), "down"); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		_ = os.RemoveAll(r.requests)
		_ = os.RemoveAll(r.database.dir)
	}()
	if err := os.MkdirAll(r.requests, 0o777); err != nil {
		return fmt.Errorf("make directory: %w", err)
	}
	if *loaded {
		err = r.syncs.interceptChildren(func() error { return r.mesh.makeSmallPeers(ctx, r.requests) })
	} else {
		fmt.Printf("seed %d: the same faults come again with `make chaos SEED=%d`\n", *seed, *seed)
		err = r.mesh.startPeers(ctx)
	}
	if err != nil {
		return err
	}
	attaching, cancel := context.WithCancel(ctx)
	var attachers sync.WaitGroup
	defer attachers.Wait()
	defer cancel()
	for i := range r.mesh.names {
		attachers.Go(func() { r.mesh.attachVolumes(attaching, i) })
	}
	if err := r.startWorkloads(ctx); err != nil {
		return err
	}
	if r.unfenced {
		return r.provokeTwoWriters(ctx)
	}
	if *loaded {
		return r.observeClients(ctx, func() error { return r.applyLoads(ctx, loads, length) })
	}
	return r.observeClients(ctx, func() error { return r.injectFaults(ctx, makePlan(*seed, *peers, kinds), length, *most) })
}

// keepLogs copies the peers' logs out of the lab in dir, which is about to go.
func keepLogs(dir string) {
	const kept = "build/chaos"
	err := errors.Join(os.RemoveAll(kept), os.MkdirAll(kept, 0o700))
	logs, _ := filepath.Glob(filepath.Join(dir, "*", "*.log")) // the pattern is good
	for _, path := range logs {
		text, unread := os.ReadFile(path)
		err = errors.Join(err, unread, os.WriteFile(filepath.Join(kept, filepath.Base(filepath.Dir(path))+"-"+filepath.Base(path)), text, 0o600))
	}
	fmt.Fprintln(os.Stderr, "the peers' logs are in", kept)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
}

// startWorkloads starts the Service, those that ask it, and the database.
func (r *run) startWorkloads(ctx context.Context) error {
	manifests, err := r.database.prepareFiles(ctx, !r.unfenced)
	if err != nil {
		return err
	}
	if _, err := r.mesh.runSkein(ctx, fmt.Appendf(manifests, "---"+workload, r.requests), "kubectl", "apply", "-f", "-"); err != nil {
		return err
	}
	for _, what := range []string{"deployment/chaos", "daemonset/asks", "daemonset/shareddisk", "statefulset/database"} {
		if _, err := r.mesh.runSkein(ctx, nil, "kubectl", "rollout", "status", what, "--timeout=180s"); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, recoveryTime)
	defer cancel()
	return errors.Join(r.mesh.waitHealthy(ctx), r.database.waitWriting(ctx))
}

// provokeTwoWriters fails unless it sees two pods of the database write.
func (r *run) provokeTwoWriters(ctx context.Context) error {
	r.begun = time.Now()
	kind, f := wrongTaint()
	if err := r.injectFault(ctx, kind, f); err != nil {
		return err
	}
	if r.lateWrites == 0 {
		return errors.New("no two pods of the database were seen to write: a run with fencing proves nothing")
	}
	return nil
}

// observeClients calls disturb while clients and watches go on, and checks at the end all that they saw.
func (r *run) observeClients(ctx context.Context, disturb func() error) error {
	r.begun = time.Now()
	busy, cancel := context.WithCancel(ctx)
	defer cancel()
	var clients sync.WaitGroup
	for i := range r.mesh.names {
		for c := range 2 {
			clients.Go(func() { r.runClient(busy, 2*i+c, i) })
		}
		clients.Go(func() { r.watchRegisters(busy, i) })
	}
	failed := disturb()
	cancel()
	clients.Wait()
	return errors.Join(failed, ctx.Err(), r.checkResults())
}

// injectFaults lets one fault happen after the other.
func (r *run) injectFaults(ctx context.Context, plan func(int) fault, length time.Duration, most int) (failed error) {
	for n := 0; ctx.Err() == nil && failed == nil && time.Since(r.begun) < length && (most == 0 || n < most); n++ {
		f := plan(n)
		var kind faultKind
		if kind, failed = findFaultKind(f.kind); failed == nil {
			failed = r.injectFault(ctx, kind, f)
		}
	}
	return failed
}

// checkTime bounds the search for an order that explains what clients saw of one register.
const checkTime = time.Minute

// checkResults checks what clients and watches saw.
func (r *run) checkResults() error {
	all, unknown := r.history.Count()
	fmt.Printf("%d operations, of which %d with an unknown outcome; the longest time without a write was %.1f s\n", all, unknown, r.writes.longestGap().Seconds())
	fmt.Printf("the database had %d pods; %d writes of one that was replaced\n", len(r.database.pods), r.lateWrites)
	err := r.history.Check(checkTime)
	if r.lateWrites > 0 {
		err = errors.Join(err, errors.New("two pods of the database ran at the same time"))
	}
	problems := r.watched.findProblems()
	if n := len(problems); n > 20 {
		problems = append(problems[:20], fmt.Sprintf("and %d more", n-20))
	}
	if len(problems) > 0 {
		err = errors.Join(err, errors.New(strings.Join(problems, "\n")))
	}
	return err
}
