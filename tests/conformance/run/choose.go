package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/onsi/ginkgo/v2/types"
	"k8s.io/kubernetes/test/conformance/testdata"
	"sigs.k8s.io/yaml"
)

// choice says which tests are to run.
type choice struct {
	focus, skip, list string
	// beyond takes, in place of the conformance tests, all others that labels
	// choose, an expression of ginkgo's; empty: ordinary.
	beyond bool
	labels string
	// driver is a file that describes a CSI driver; with it the suite has tests of that driver.
	driver string
}

// suiteFlags returns the flags that decide which tests the suite has.
func (c choice) suiteFlags() []string {
	if c.driver == "" {
		return []string{"--provider=skeleton"}
	}
	return []string{"--provider=skeleton", "--storage.testdriver=" + c.driver}
}

// ordinary leaves out alpha features, clouds and Windows.
const ordinary = "!Alpha && !/^Provider:/ && " +
	"!/^Feature:(Windows|CloudProvider|Cluster|GKE|GPU|HAMaster|KubeDNSAutoscaler|Kind$|LSCI|Master|Upgrade|Downgrade|Reboot)/"

// test is the full name of a conformance test, as ginkgo has it.
type test string

// sigName returns the special interest group that the test belongs to.
func (t test) sigName() string {
	_, rest, ok := strings.Cut(string(t), "[sig-")
	name, _, closed := strings.Cut(rest, "]")
	if !ok || !closed {
		return "other"
	}
	return name
}

// isSerial reports whether no other test may run beside it.
func (t test) isSerial() bool {
	return strings.Contains(string(t), "[Serial]") || strings.Contains(string(t), "[Disruptive]")
}

// chooseTests returns the chosen tests, sorted by name. suite is upstream's
// e2e.test, which lists the tests beyond conformance.
func (c choice) chooseTests(ctx context.Context, suite string) ([]test, error) {
	all, err := conformanceTests()
	if c.beyond {
		all, err = c.listBeyond(ctx, suite)
	}
	if err != nil {
		return nil, err
	}
	if c.list != "" {
		if all, err = readList(c.list, all); err != nil {
			return nil, err
		}
	}
	focus, err := regexp.Compile(c.focus)
	if err != nil {
		return nil, fmt.Errorf("focus: %w", err)
	}
	skip, err := regexp.Compile(c.skip)
	if err != nil {
		return nil, fmt.Errorf("skip: %w", err)
	}
	chosen := slices.DeleteFunc(all, func(t test) bool {
		return !focus.MatchString(string(t)) || c.skip != "" && skip.MatchString(string(t))
	})
	if len(chosen) == 0 {
		return nil, fmt.Errorf("choose tests: none matches %q without %q", c.focus, c.skip)
	}
	return chosen, nil
}

// conformanceTests returns upstream's own list of its conformance tests.
func conformanceTests() ([]test, error) {
	data, err := testdata.GetConformanceTestdataFS().ReadTestFile("test/conformance/testdata/conformance.yaml")
	if err != nil {
		return nil, fmt.Errorf("read list of tests: %w", err)
	}
	var entries []struct {
		Codename test `json:"codename"`
	}
	if err := yaml.Unmarshal(data, &entries); err != nil {
		return nil, fmt.Errorf("read list of tests: %w", err)
	}
	var all []test
	for _, e := range entries {
		all = append(all, e.Codename)
	}
	slices.Sort(all)
	return all, nil
}

// listBeyond returns the suite's tests that are no conformance tests and match
// the labels.
func (c choice) listBeyond(ctx context.Context, suite string) ([]test, error) {
	dir, err := os.MkdirTemp("", "skein-e2e-")
	if err != nil {
		return nil, fmt.Errorf("list tests: %w", err)
	}
	defer os.RemoveAll(dir)
	report := filepath.Join(dir, "report.json")
	cmd := exec.CommandContext(ctx, suite, append(c.suiteFlags(), "--ginkgo.dry-run", "--ginkgo.json-report="+report,
		"--ginkgo.label-filter=!Conformance && ("+cmp.Or(c.labels, ordinary)+")")...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("list tests: %w: %s", err, lastLines(out))
	}
	specs, err := readReport(report)
	if err != nil {
		return nil, err
	}
	var all []test
	for _, r := range specs {
		if r.LeafNodeType.Is(types.NodeTypeIt) && r.State != types.SpecStateSkipped {
			all = append(all, test(r.FullText()))
		}
	}
	slices.Sort(all)
	return all, nil
}

// lastLines is the end of what a program said.
func lastLines(out []byte) []byte {
	const enough = 600
	out = bytes.TrimSpace(out)
	return out[max(0, len(out)-enough):]
}

// readList reads a file of names, each of which must be in all.
func readList(file string, all []test) ([]test, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read chosen tests: %w", err)
	}
	var out []test
	for line := range strings.Lines(string(data)) {
		t := test(strings.TrimSpace(line))
		if t == "" || strings.HasPrefix(string(t), "#") {
			continue
		}
		if !slices.Contains(all, t) {
			return nil, fmt.Errorf("read chosen tests: %s has no conformance test's name: %q", file, t)
		}
		out = append(out, t)
	}
	return out, nil
}
