package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Upstream's limits of a query for the machine's logs.
const (
	maxQueriedUnits = 4
	maxQueriedLines = 100_000
	logQueryTimeout = 30 * time.Second
)

// serveMachineLogs serves the files of the machine's logs and, with enableSystemLogQuery,
// the journal of the services in the parameter "query". A query with a slash names a file.
func (s *Server) serveMachineLogs(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	if !*s.cfg.Settings.EnableSystemLogQuery || !q.Has("query") {
		http.StripPrefix("/logs", serveFiles(machineLogDir)).ServeHTTP(w, r)
		return
	}
	if file := q.Get("query"); len(q) == 1 && len(q["query"]) == 1 && strings.Contains(file, "/") {
		r = r.Clone(r.Context())
		r.URL.Path = file
		serveFiles(machineLogDir).ServeHTTP(w, r)
		return
	}
	args, err := makeJournalArgs(q)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), logQueryTimeout)
	defer cancel()
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	cmd := exec.CommandContext(ctx, "journalctl", args...)
	cmd.Stdout, cmd.Stderr = w, w
	if err := cmd.Start(); err != nil {
		http.Error(w, err.Error(), http.StatusNotImplemented)
		return
	}
	_ = cmd.Wait() // it has written why it failed; finding no line is a failure to it
}

// makeJournalArgs returns the arguments of journalctl for a query. Each value is joined to
// its option, so that none can be taken for another option. An empty parameter counts as absent.
func makeJournalArgs(q url.Values) ([]string, error) {
	args := []string{"--utc", "--no-pager", "--output=short-precise"}
	units := slices.DeleteFunc(slices.Clone(q["query"]), func(unit string) bool { return strings.TrimSpace(unit) == "" })
	if len(units) == 0 || len(units) > maxQueriedUnits {
		return nil, fmt.Errorf("query: want 1 to %d services", maxQueriedUnits)
	}
	name := regexp.MustCompile(`^[\w.:@-]{1,256}$`)
	for _, unit := range units {
		if !name.MatchString(unit) {
			return nil, fmt.Errorf("query %q: want names of services, or one file without options", unit)
		}
		args = append(args, "--unit="+unit)
	}
	var times []time.Time
	for _, p := range [][2]string{{"sinceTime", "--since"}, {"untilTime", "--until"}} {
		if q.Get(p[0]) == "" {
			continue
		}
		t, err := time.Parse(time.RFC3339, q.Get(p[0]))
		if err != nil {
			return nil, fmt.Errorf("%s: want an RFC 3339 time", p[0])
		}
		args, times = append(args, fmt.Sprintf("%s=@%d", p[1], t.Unix())), append(times, t)
	}
	if !slices.IsSortedFunc(times, time.Time.Compare) {
		return nil, errors.New("untilTime: must be after sinceTime")
	}
	if q.Get("tailLines") != "" {
		n, err := strconv.Atoi(q.Get("tailLines"))
		if err != nil || n < 0 || n > maxQueriedLines {
			return nil, fmt.Errorf("tailLines: want a number up to %d", maxQueriedLines)
		}
		args = append(args, fmt.Sprintf("--lines=%d", n))
	}
	if q.Get("boot") != "" {
		n, err := strconv.Atoi(q.Get("boot"))
		if err != nil || n > 0 {
			return nil, errors.New("boot: want 0 for this one, -1 for the one before, and so on")
		}
		args = append(args, fmt.Sprintf("--boot=%d", n))
	}
	if pattern := q.Get("pattern"); pattern != "" {
		if _, err := regexp.Compile(pattern); err != nil {
			return nil, fmt.Errorf("pattern: %w", err)
		}
		args = append(args, "--grep="+pattern)
	}
	return args, nil
}
