// Command run makes a lab of three peers, runs Kubernetes' own conformance
// tests against it and says how far Skein is.
// Its invariant: every test that was chosen is counted, once; one that did
// not run, for whatever reason, has not passed.
//
//	go run ./run -skein bin/skein -programs build/conformance/bin -images build/conformance/images \
//		-out build/conformance -focus 'sig-apps' -procs 2
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"
)

// config has the flags.
type config struct {
	skein, programs, images, out string

	choice     choice
	procs      int
	timeout    time.Duration
	kubeconfig string // of a mesh that exists; empty: a lab is made
	labDir     string
	keep       bool
	spread     bool
	outside    bool
	killLeader time.Duration // between kills of the store's leader; zero: none
	apply      []string      // directories with a kustomization
	document   string
}

func main() {
	c := parseFlags()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, c)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "conformance:", err)
		os.Exit(1)
	}
}

func parseFlags() config {
	var c config
	flag.StringVar(&c.skein, "skein", "bin/skein", "skein program that makes the lab")
	flag.StringVar(&c.programs, "programs", "", "directory of e2e.test, ginkgo and kubectl")
	flag.StringVar(&c.images, "images", "", "directory whose .tar files every peer imports")
	flag.StringVar(&c.out, "out", "", "directory for reports, logs and the lab")
	flag.StringVar(&c.choice.focus, "focus", "", "run only the tests that match this regular expression")
	flag.StringVar(&c.choice.skip, "skip", "", "do not run the tests that match this regular expression")
	flag.StringVar(&c.choice.list, "list", "", "file of the names of the tests to run, one a line")
	flag.BoolVar(&c.choice.beyond, "beyond", false, "run, in place of the conformance tests, the others of the suite")
	flag.StringVar(&c.choice.labels, "labels", "", "with -beyond: label filter of ginkgo's (default: all but alpha features, clouds and Windows)")
	flag.StringVar(&c.choice.driver, "storage-driver", "", "with -beyond: absolute path of a file that describes a CSI driver to test")
	flag.Func("apply", "directory with a kustomization that is applied first; may be repeated", func(dir string) error {
		c.apply = append(c.apply, dir)
		return nil
	})
	flag.IntVar(&c.procs, "procs", 1, "how many tests run at a time, apart from serial ones")
	flag.DurationVar(&c.timeout, "timeout", 2*time.Hour, "for all tests of one SIG")
	flag.StringVar(&c.kubeconfig, "kubeconfig", "", "administrator's kubeconfig of a mesh that exists, instead of a lab")
	flag.StringVar(&c.labDir, "lab-dir", "", "directory of the lab (default OUT/lab, or one below /tmp where that path is too long for sockets)")
	flag.BoolVar(&c.keep, "keep", false, "leave the lab as it is at the end; the next run goes on with it")
	flag.BoolVar(&c.spread, "spread", false, "lead the suite's connections to all peers in turn")
	flag.BoolVar(&c.outside, "outside", false, "run the suite on a machine in the lab's network; the lab has an address pool and a worker")
	flag.DurationVar(&c.killLeader, "kill-leader", 0, "kill the peer that leads the store at this interval, and start it again")
	flag.StringVar(&c.document, "document", "", "file to write the result into, as Markdown")
	flag.Parse()
	return c
}

func run(ctx context.Context, c config) error {
	for _, p := range []*string{&c.skein, &c.programs, &c.images, &c.out} {
		var err error
		if *p, err = filepath.Abs(*p); err != nil {
			return fmt.Errorf("resolve path: %w", err)
		}
	}
	if c.outside && (c.kubeconfig != "" || c.spread || c.killLeader > 0) {
		return errors.New("run outside: the suite then asks one peer of a lab of our own: not with -kubeconfig, -spread or -kill-leader")
	}
	tests, err := c.choice.chooseTests(ctx, filepath.Join(c.programs, "e2e.test"))
	if err != nil {
		return err
	}
	if c.labDir == "" {
		c.labDir = labDir(c.out)
	}
	begin := time.Now()
	var k *killer
	l := lab{skein: c.skein, dir: c.labDir, out: os.Stderr}
	if c.outside {
		l.workers = 1 // tests of load balancers want a node that is no control plane
	}
	if c.kubeconfig == "" {
		m, err := c.startLab(ctx, l)
		if err != nil {
			return err
		}
		defer c.stopLab(ctx, l, m)
		if c.kubeconfig, err = l.runVerb(ctx, "kubeconfig"); err != nil {
			return err
		}
		if c.killLeader > 0 {
			k = &killer{lab: l, every: c.killLeader, kubeconfig: c.kubeconfig, onReturn: m.startMirror, out: os.Stdout}
		}
	} else if c.killLeader > 0 {
		return errors.New("kill the leader: only a lab of our own: not with -kubeconfig")
	}
	if err := c.applyManifests(ctx); err != nil {
		return err
	}
	if c.spread {
		b, err := newBalancer(ctx, c.kubeconfig)
		if err != nil {
			return err
		}
		defer b.close()
		if c.kubeconfig, err = b.writeKubeconfig(c.out); err != nil {
			return err
		}
	}
	s := suite{config: c, out: os.Stdout}
	if c.outside {
		if s.kubeconfig, err = c.prepareOutside(ctx, l); err != nil {
			return err
		}
		s.enter = l.enterFabric()
	}
	stopKiller := k.startKilling(ctx)
	results := s.run(ctx, tests)
	stopKiller()
	for i, r := range results {
		results[i].kills = k.killsDuring(r.begin, r.begin.Add(r.took))
	}
	return c.report(summarizeRun(results, time.Since(begin)))
}

// report shows the summary, and fails unless the run has passed.
func (c config) report(sum summary) error {
	sum.printTo(os.Stdout)
	if c.document != "" {
		if err := sum.updateDocument(c); err != nil {
			return err
		}
	}
	if left := sum.total.total - sum.total.passed; left > 0 && (!c.choice.beyond || sum.total.countFailed() > 0) {
		return errors.New("not all tests passed")
	}
	return nil
}

// applyManifests installs what the tests expect to find in the cluster.
func (c config) applyManifests(ctx context.Context) error {
	for _, dir := range c.apply {
		cmd := exec.CommandContext(ctx, filepath.Join(c.programs, "kubectl"), "--kubeconfig", c.kubeconfig, "apply", "-k", dir)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("apply %s: %w: %s", dir, err, lastLines(out))
		}
	}
	return nil
}

// labDir is the default directory of the lab. The path of a peer's state is at
// most 40 bytes long, for the sockets in it.
func labDir(out string) string {
	dir := filepath.Join(out, "lab")
	if len(dir)+len("/p1/run") > 40 {
		return filepath.Join(os.TempDir(), fmt.Sprintf("conformance-%08x", crc32.ChecksumIEEE([]byte(out))))
	}
	return dir
}

// startLab starts the lab with everything that the suite needs there.
func (c config) startLab(ctx context.Context, l lab) (*mirrors, error) {
	m := &mirrors{lab: l, program: filepath.Join(c.programs, "mirror"), images: c.images}
	err := l.bringUp(ctx, c.images)
	if err != nil {
		c.stopLab(ctx, l, m)
		return nil, err
	}
	peers, err := l.listPeers(ctx)
	for _, p := range peers {
		if err == nil {
			err = m.startMirror(ctx, p)
		}
	}
	if err != nil {
		c.stopLab(ctx, l, m)
		return nil, err
	}
	return m, nil
}

// stopLab ends what the suite needed, and the lab unless it is kept.
func (c config) stopLab(ctx context.Context, l lab, m *mirrors) {
	m.stopAll()
	if !c.keep {
		_ = l.tearDown(context.WithoutCancel(ctx)) // it has told why
	}
}
