package scrape

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/relabel"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	klabels "k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"skein.dev/skein/monitor/operator"
	"skein.dev/skein/monitor/query"
)

// The bounds of an endpoint's times.
const (
	minInterval = 5 * time.Second
	maxTimeout  = 30 * time.Second
	// maxPerPod bounds the targets of a pod, and so the endpoints of a monitor that can matter.
	maxPerPod, maxEndpoints = 8, 32
	maxMonitorsOfTenant     = 100
)

// monitorSpec has the fields of a ServiceMonitor's and a PodMonitor's spec that are carried out.
type monitorSpec struct {
	Selector          metav1.LabelSelector `json:"selector"`
	NamespaceSelector struct {
		Any        bool     `json:"any"`
		MatchNames []string `json:"matchNames"`
	} `json:"namespaceSelector"`
	JobLabel        string     `json:"jobLabel"`
	TargetLabels    []string   `json:"targetLabels"`
	PodTargetLabels []string   `json:"podTargetLabels"`
	SampleLimit     int        `json:"sampleLimit"`
	Endpoints       []endpoint `json:"endpoints"`
	PodEndpoints    []endpoint `json:"podMetricsEndpoints"`
}

// endpoint has those of one of their endpoints.
type endpoint struct {
	Port              string              `json:"port"`
	PortNumber        int32               `json:"portNumber"`
	TargetPort        *intstr.IntOrString `json:"targetPort"`
	Path              string              `json:"path"`
	Scheme            string              `json:"scheme"`
	Params            map[string][]string `json:"params"`
	Interval          model.Duration      `json:"interval"`
	ScrapeTimeout     model.Duration      `json:"scrapeTimeout"`
	HonorLabels       bool                `json:"honorLabels"`
	Relabelings       []relabeling        `json:"relabelings"`
	MetricRelabelings []relabeling        `json:"metricRelabelings"`

	ofTargets, ofSeries []*relabel.Config
}

// monitor is a ServiceMonitor or a PodMonitor, ready for use.
type monitor struct {
	monitorSpec
	ref        corev1.ObjectReference
	version    string // changes with the spec
	selector   klabels.Selector
	remarks    []string // what is not carried out
	err        error    // why nothing is
	weight     int      // of its relabelings
	isCompiled bool
}

// limitWeight returns how much the relabelings of all monitors in a namespace may weigh.
func limitWeight(namespace string) int {
	if operator.IsClusterWide(namespace) {
		return 8 * query.MaxRegexesWeight
	}
	return query.MaxRegexesWeight
}

// readMonitor returns what an object asks for. It compiles nothing: there may be any number of objects.
func readMonitor(u *unstructured.Unstructured) *monitor {
	m := &monitor{ref: operator.ReferTo(u), version: fmt.Sprint(u.GetUID(), u.GetGeneration())}
	spec, _ := u.Object["spec"].(map[string]any)
	text, err := json.Marshal(spec)
	if m.err = cmp.Or(err, json.Unmarshal(text, &m.monitorSpec)); m.err != nil {
		return m
	}
	m.Endpoints = append(m.Endpoints, m.PodEndpoints...)
	if len(m.Endpoints) > maxEndpoints {
		m.err = fmt.Errorf("it has more than %d endpoints", maxEndpoints)
		return m
	}
	m.selector, m.err = metav1.LabelSelectorAsSelector(&m.Selector)
	if ignored := listIgnoredFields(spec); len(ignored) > 0 {
		m.remarks = append(m.remarks, "these fields have no effect: "+strings.Join(ignored, ", "))
	}
	for i := range m.Endpoints {
		e := &m.Endpoints[i]
		weight, err := weighRelabelings(slices.Concat(e.Relabelings, e.MetricRelabelings), limitWeight(m.ref.Namespace)-m.weight)
		if m.weight, m.err = m.weight+weight, cmp.Or(m.err, err); m.err != nil {
			return m
		}
		if e.HonorLabels {
			m.remarks = append(m.remarks, "honorLabels does not apply to namespace, pod and node: they become exported_namespace and so on")
		}
		if e.Interval != 0 && time.Duration(e.Interval) < minInterval || time.Duration(e.ScrapeTimeout) > maxTimeout {
			m.remarks = append(m.remarks, fmt.Sprintf("the minimum interval is %s and the maximum timeout is %s", minInterval, maxTimeout))
		}
	}
	return m
}

// setCompiled compiles the relabelings of a monitor that is used, and frees those of one that is not.
func (m *monitor) setCompiled(isUsed bool) {
	if m.isCompiled == isUsed {
		return
	}
	m.isCompiled = isUsed
	for i := range m.Endpoints {
		e := &m.Endpoints[i]
		if e.ofTargets, e.ofSeries = nil, nil; isUsed {
			var ofTargets, ofSeries error
			e.ofTargets, ofTargets = compileRelabelings(e.Relabelings)
			e.ofSeries, ofSeries = compileRelabelings(e.MetricRelabelings)
			m.err = errors.Join(m.err, ofTargets, ofSeries)
		}
	}
}

// listIgnoredFields returns the fields of a spec and of its endpoints that ask for what is not done.
func listIgnoredFields(spec map[string]any) []string {
	ignored := map[string]bool{}
	note := func(fields map[string]any, known string) {
		for name, v := range fields {
			isOff := v == false && name != "filterRunning" || v == ""
			if !isOff && !slices.Contains(strings.Fields(known), name) {
				ignored[name] = true
			}
		}
	}
	note(spec, "selector namespaceSelector jobLabel targetLabels podTargetLabels sampleLimit endpoints podMetricsEndpoints")
	for _, list := range []string{"endpoints", "podMetricsEndpoints"} {
		endpoints, _ := spec[list].([]any)
		for _, e := range endpoints {
			fields, _ := e.(map[string]any)
			note(fields, "port portNumber targetPort path scheme params interval scrapeTimeout honorLabels relabelings metricRelabelings tlsConfig")
			tls, _ := fields["tlsConfig"].(map[string]any)
			if len(tls) > 1 || len(tls) == 1 && tls["insecureSkipVerify"] != true {
				ignored["tlsConfig"] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(ignored))
}

// selectsForbiddenNamespaces reports whether the monitor asks for namespaces that it has no right to.
func (m *monitor) selectsForbiddenNamespaces() bool {
	isForeign := func(namespace string) bool { return namespace != m.ref.Namespace }
	return !operator.IsClusterWide(m.ref.Namespace) && (m.NamespaceSelector.Any || slices.ContainsFunc(m.NamespaceSelector.MatchNames, isForeign))
}

// selectsObject reports whether the monitor is about an object, and may be.
func (m *monitor) selectsObject(o metav1.Object) bool {
	if o.GetNamespace() != m.ref.Namespace && !operator.IsClusterWide(m.ref.Namespace) {
		return false
	}
	names := m.NamespaceSelector.MatchNames
	inNamespace := m.NamespaceSelector.Any || slices.Contains(names, o.GetNamespace()) || len(names) == 0 && o.GetNamespace() == m.ref.Namespace
	return inNamespace && m.selector.Matches(klabels.Set(o.GetLabels()))
}
