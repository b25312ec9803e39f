package ecosystem

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
)

// metricRow is a metric that rules or dashboards query: the job that has it, where that
// serves it, its name, and the labels that must have a value. A histogram stands for its
// _bucket, _sum and _count.
type metricRow struct {
	job, path, name string
	labels          []string
}

// awaitMetrics waits until a Prometheus has all metrics of the tables.
//
//	metrics NAMESPACE SERVICE:PORT TABLE...
func awaitMetrics(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 3 {
		ts.Fatalf("usage: metrics NAMESPACE SERVICE:PORT TABLE...")
	}
	// With cgroup v1 newer kernels count no reads and writes unless they limit them.
	_, err := os.Stat("/sys/fs/cgroup/cgroup.controllers")
	countsDisks := err == nil
	var rows []metricRow
	for _, table := range args[2:] {
		for line := range strings.Lines(ts.ReadFile(table)) {
			f := strings.Fields(line)
			if len(f) > 2 && f[0] != "#" && (countsDisks || !strings.HasPrefix(f[2], "container_fs_")) {
				rows = append(rows, metricRow{f[0], f[1], f[2], f[3:]})
			}
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for {
		missing, err := findMissing(ctx, ts, fmt.Sprintf("/api/v1/namespaces/%s/services/%s/proxy/api/v1/query", args[0], args[1]), rows)
		if err == nil && len(missing) == 0 {
			return
		}
		select {
		case <-ctx.Done():
			ts.Fatalf("never came: %v\n%s", err, strings.Join(missing, "\n"))
		case <-time.After(5 * time.Second):
		}
	}
}

// findMissing returns the rows of which the Prometheus at this path of the API has no series.
func findMissing(ctx context.Context, ts *testscript.TestScript, path string, rows []metricRow) ([]string, error) {
	counts := make([]string, 0, len(rows))
	for i, r := range rows {
		match := fmt.Sprintf("__name__=~%q,job=%q,metrics_path=%q", r.name+"(_bucket)?", r.job, r.path)
		for _, l := range r.labels {
			match += "," + l + `!=""`
		}
		counts = append(counts, fmt.Sprintf(`label_replace(count({%s}),"row","%d","","")`, match, i))
	}
	out, errs, err := execute(ctx, ts, []string{"kubectl", "get", "--raw", path + "?query=" + url.QueryEscape(strings.Join(counts, " or "))})
	if err != nil {
		return nil, fmt.Errorf("ask Prometheus: %w: %s", err, errs)
	}
	var answer struct {
		Data struct {
			Result []struct{ Metric struct{ Row string } }
		}
	}
	if err := json.Unmarshal([]byte(out), &answer); err != nil {
		return nil, fmt.Errorf("read Prometheus' response: %w", err)
	}
	found := map[string]bool{}
	for _, r := range answer.Data.Result {
		found[r.Metric.Row] = true
	}
	var missing []string
	for i, r := range rows {
		if !found[strconv.Itoa(i)] {
			missing = append(missing, fmt.Sprintf("%s%s %s %s", r.job, r.path, r.name, strings.Join(r.labels, " ")))
		}
	}
	return missing, nil
}
