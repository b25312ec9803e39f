package rules

import (
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"time"

	"skein.dev/skein/api/history"
)

// StatusPath is where the node API answers the name of a namespace, empty for all, with the
// [GroupStatus] of each of its groups that this peer evaluates. Both are JSON.
const StatusPath = history.Path + "metrics/rules"

// GroupStatus is a group of rules, as in Prometheus's API. File is the namespace and name of its object.
type GroupStatus struct {
	Name           string       `json:"name"`
	File           string       `json:"file"`
	Rules          []RuleStatus `json:"rules"`
	Interval       float64      `json:"interval"`
	Limit          int          `json:"limit"`
	EvaluationTime float64      `json:"evaluationTime"`
	LastEvaluation time.Time    `json:"lastEvaluation"`
}

// RuleStatus is a rule, as in Prometheus's API.
type RuleStatus struct {
	Type           string            `json:"type"`
	Name           string            `json:"name"`
	Query          string            `json:"query"`
	Labels         map[string]string `json:"labels"`
	Health         string            `json:"health"`
	LastError      string            `json:"lastError,omitempty"`
	EvaluationTime float64           `json:"evaluationTime"`
	LastEvaluation time.Time         `json:"lastEvaluation"`

	State       string            `json:"state,omitempty"`
	Duration    float64           `json:"duration"`
	Annotations map[string]string `json:"annotations,omitzero"`
	Alerts      []AlertStatus     `json:"alerts,omitzero"`
}

// AlertStatus is an alert that is pending or firing, as in Prometheus's API.
type AlertStatus struct {
	Labels      map[string]string `json:"labels"`
	Annotations map[string]string `json:"annotations"`
	State       string            `json:"state"`
	ActiveAt    time.Time         `json:"activeAt"`
	Value       string            `json:"value"`
}

func describeRule(r *rule, all alerts, began time.Time, err error) RuleStatus {
	s := RuleStatus{
		Type: "recording", Name: r.Record + r.Alert, Query: r.Expr.String(), Labels: r.Labels, Health: "ok",
		LastEvaluation: began, EvaluationTime: time.Since(began).Seconds(),
	}
	if err != nil {
		s.Health, s.LastError = "err", err.Error()
	}
	if r.Alert == "" {
		return s
	}
	s.Type, s.State, s.Duration, s.Annotations, s.Alerts = "alerting", "inactive", time.Duration(r.For).Seconds(), r.Annotations, []AlertStatus{}
	for _, a := range all.list() {
		if a.resolvedAt.IsZero() {
			s.Alerts = append(s.Alerts, AlertStatus{a.labels.Map(), a.annotations, a.describeState(), a.activeAt, strconv.FormatFloat(a.value, 'e', -1, 64)})
			if s.State != "firing" {
				s.State = a.describeState()
			}
		}
	}
	return s
}

// ServeStatus serves [StatusPath].
func (e *Evaluator) ServeStatus(w http.ResponseWriter, r *http.Request) {
	var only string
	if err := json.NewDecoder(io.LimitReader(r.Body, 64<<10)).Decode(&only); err != nil {
		http.Error(w, "read request: "+err.Error(), http.StatusBadRequest)
		return
	}
	var groups []GroupStatus
	e.mu.Lock()
	for namespace, runner := range e.runners {
		// The alerts of a cluster-wide namespace are about all.
		if only == "" || only == namespace && runner.confinedTo() != "" {
			groups = append(groups, runner.listStatus()...)
		}
	}
	e.mu.Unlock()
	_ = json.NewEncoder(w).Encode(groups) // who asked has gone
}
