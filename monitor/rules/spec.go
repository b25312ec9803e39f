package rules

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/template"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/intstr"

	"skein.dev/skein/monitor/operator"
	"skein.dev/skein/monitor/query"
	"skein.dev/skein/monitor/store"
)

const (
	// DefaultInterval is between two evaluations of a group that names no other.
	DefaultInterval = 30 * time.Second
	minInterval     = 10 * time.Second
	// Outside the cluster-wide namespaces a rule has so many labels and annotations, of so many bytes each.
	maxTexts, maxText = 16, 2 << 10
	// maxName bounds those of groups, rules, labels and annotations.
	maxName = 256
)

// leftOut begins a remark on what is not evaluated. The object may be meant for a chart's own Prometheus.
const leftOut = "your own Prometheus is not affected, but Skein's built-in monitoring ignores"

// object is a PrometheusRule, ready for use.
type object struct {
	ref     corev1.ObjectReference
	groups  []group
	remarks []string // what is not carried out
}

// group is prometheus-operator's RuleGroup.
type group struct {
	Name        string            `json:"name"`
	Interval    model.Duration    `json:"interval"`
	QueryOffset model.Duration    `json:"query_offset"`
	Limit       int               `json:"limit"`
	Labels      map[string]string `json:"labels"`
	Rules       []rule            `json:"rules"`
}

// rule is its Rule. Either Record or Alert is set.
type rule struct {
	Record        string             `json:"record"`
	Alert         string             `json:"alert"`
	Expr          intstr.IntOrString `json:"expr"`
	For           model.Duration     `json:"for"`
	KeepFiringFor model.Duration     `json:"keep_firing_for"`
	Labels        map[string]string  `json:"labels"`
	Annotations   map[string]string  `json:"annotations"`

	key string // the same as long as it makes the same series
	id  string // unique in the cluster, and the same after a change of its expression
}

func (g *group) interval() time.Duration {
	return max(minInterval, cmp.Or(time.Duration(g.Interval), DefaultInterval))
}

// readObject returns the rules of an object that can be evaluated.
func readObject(u *unstructured.Unstructured) *object {
	o := &object{ref: operator.ReferTo(u)}
	var spec struct{ Groups []group }
	text, err := json.Marshal(u.Object["spec"])
	if err = cmp.Or(err, json.Unmarshal(text, &spec)); err == nil {
		err = checkGroups(o.ref.Namespace, spec.Groups)
	}
	if err != nil {
		o.remarks = append(o.remarks, leftOut+" this object: "+err.Error())
		return o
	}
	seen := map[string]int{}
	for _, g := range spec.Groups {
		if g.Interval != 0 && time.Duration(g.Interval) < minInterval {
			o.remarks = append(o.remarks, fmt.Sprintf("the minimum interval is %s", minInterval))
		}
		all := g.Rules
		g.Rules = nil
		for _, r := range all {
			own := r.Labels
			r.Labels = map[string]string{}
			maps.Copy(r.Labels, g.Labels)
			maps.Copy(r.Labels, own)
			if err := r.checkFields(o.ref.Namespace); err != nil {
				o.remarks = append(o.remarks, fmt.Sprintf("%s the rule %.100s: %.500v", leftOut, r.Record+r.Alert, err))
				continue
			}
			r.key = fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q", []any{o.ref.Name, g.Name, r.Record, r.Alert, r.Expr.String(), r.Labels})))
			seen[r.key]++
			r.key += fmt.Sprint(seen[r.key])
			r.id = fmt.Sprintf("%s/%s/%.6x", o.ref.Namespace, o.ref.Name, sha256.Sum256(fmt.Appendf(nil, "%q", []any{g.Name, r.Alert, r.Labels})))
			seen[r.id]++
			r.id += fmt.Sprint("-", seen[r.id])
			g.Rules = append(g.Rules, r)
		}
		o.groups = append(o.groups, g)
	}
	return o
}

var errTooManyRules = fmt.Errorf("namespaces other than kube-system and monitoring may have at most %d rules", maxRulesOfTenant)

// checkGroups refuses an object that is too large to be looked at rule by rule, which every full peer does.
func checkGroups(namespace string, groups []group) error {
	rules := 0
	for _, g := range groups {
		if len(g.Name) > maxName || len(g.Labels) > 4*maxTexts {
			return errors.New("a group's name is too long, or it has too many labels")
		}
		rules += max(1, len(g.Rules))
	}
	if rules > maxRulesOfTenant && !operator.IsClusterWide(namespace) {
		return errTooManyRules
	}
	return nil
}

// checkSizes bounds what is copied for each series of a result.
func (r *rule) checkSizes() error {
	size, longest := 0, len(r.Record)+len(r.Alert)
	for name, value := range r.Labels {
		size, longest = size+len(name)+len(value), max(longest, len(name))
	}
	for name := range r.Annotations {
		longest = max(longest, len(name))
	}
	if longest > maxName || size > store.MaxLabelBytes {
		return fmt.Errorf("a name is longer than %d bytes, or its labels are longer than %d", maxName, store.MaxLabelBytes)
	}
	return nil
}

func (r *rule) checkFields(namespace string) error {
	if (r.Record == "") == (r.Alert == "") {
		return errors.New("it needs either record or alert")
	}
	if err := cmp.Or(r.checkSizes(), query.Check(r.Expr.String())); err != nil {
		return err
	}
	texts := slices.AppendSeq(slices.Collect(maps.Values(r.Labels)), maps.Values(r.Annotations))
	isLimited := !operator.IsClusterWide(namespace)
	if isLimited && (len(texts) > maxTexts || slices.ContainsFunc(texts, func(t string) bool { return len(t) > maxText })) {
		return errors.New("its labels and annotations are too many or too long")
	}
	for _, text := range texts {
		if r.Alert == "" || !strings.Contains(text, "{{") {
			continue
		}
		if isLimited && strings.Contains(plainAction().ReplaceAllString(text, " "), "{{") {
			return errors.New(`outside kube-system and monitoring a template can only show a label or the value, as in {{ $labels.pod }} and {{ $value | humanize }}`)
		}
		if err := newExpander(context.Background(), text, promql.Sample{}, nil).ParseTest(); err != nil { //nolint:forbidigo // nothing is executed
			return err
		}
	}
	return nil
}

// plainAction matches the actions of a template whose time and result are bounded: Go's templates
// have loops and cannot be interrupted.
var plainAction = sync.OnceValue(func() *regexp.Regexp { //nolint:gochecknoglobals // compiled once, and only if needed
	const value, function = `((\$labels|\.Labels)\.\w+|\$value|\.Value)`, `(humanize\w*|title|toUpper|toLower|stripPort|printf +"%\.?\d?[a-z]")`
	return regexp.MustCompile(`\{\{-? *(` + value + `( *\| *` + function + `)?|` + function + ` +` + value + `) *-?\}\}`)
})

// newExpander returns a template of an alert with Prometheus's variables and functions.
func newExpander(ctx context.Context, text string, s promql.Sample, ask template.QueryFunc) *template.Expander {
	const variables = "{{$labels := .Labels}}{{$externalLabels := .ExternalLabels}}{{$externalURL := .ExternalURL}}{{$value := .Value}}"
	return template.NewTemplateExpander(ctx, variables+text, "alert", template.AlertTemplateData(s.Metric.Map(), nil, "", s), model.Time(s.T), ask, &url.URL{}, nil)
}

// expandAll returns the texts with their templates carried out for a sample; one that fails says why.
func expandAll(ctx context.Context, texts map[string]string, s promql.Sample, ask template.QueryFunc) map[string]string {
	expanded := make(map[string]string, len(texts))
	for name, text := range texts {
		if strings.Contains(text, "{{") {
			var err error
			if text, err = newExpander(ctx, text, s, ask).Expand(); err != nil {
				text = fmt.Sprintf("<error expanding template: %v>", err)
			}
		}
		expanded[name] = strings.Clone(text[:min(len(text), maxText)])
	}
	return expanded
}
