package scrape

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	corev1 "k8s.io/api/core/v1"
	klabels "k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"skein.dev/skein/monitor/operator"
	"skein.dev/skein/monitor/store"
)

const (
	annotationPrefix = "prometheus.io/"
	metaPrefix       = "__meta_kubernetes_"
	maxMetaBytes     = 64 << 10
	// maxEffort bounds the planning of one pod, which is a product of what its namespace's owner writes. An
	// endpoint counts 1 and the ports of its Service, a target effortOfTarget, also if it is dropped.
	maxEffort, effortOfTarget = 5000, 40
)

// podTarget is a port of a pod that is to be scraped.
type podTarget struct {
	target
	pod corev1.ObjectReference
}

// plan says which pods are scraped, and what their owners and those of monitors must be told.
type plan struct {
	targets map[string]podTarget // a target that differs in anything has another key
	remarks map[operator.Remark]bool

	perNamespace   map[string]int // targets
	perPod, effort int            // targets of the pod that is being planned, and what it has cost
}

// planTargets decides what is scraped of a node's pods. services returns those of a namespace.
func planTargets(pods []*corev1.Pod, monitors []*monitor, services func(namespace string) []*corev1.Service) plan {
	p := plan{targets: map[string]podTarget{}, remarks: map[operator.Remark]bool{}, perNamespace: map[string]int{}}
	monitors = p.admitMonitors(monitors)
	byName := func(a, b *corev1.Pod) int { return cmp.Compare(a.Name, b.Name) } // the same ones are left out each time
	for _, pod := range slices.SortedFunc(slices.Values(pods), byName) {
		if pod.Status.Phase != corev1.PodRunning || pod.Status.PodIP == "" {
			continue
		}
		p.perPod, p.effort = 0, 0
		p.addAnnotated(pod)
		for _, m := range monitors {
			if p.effort > maxEffort {
				break
			}
			if m.ref.Kind == "PodMonitor" {
				if m.selectsObject(pod) {
					p.addMonitored(pod, m, nil)
				}
				continue
			}
			for _, s := range services(pod.Namespace) {
				if m.selectsObject(s) && len(s.Spec.Selector) > 0 && klabels.SelectorFromValidatedSet(s.Spec.Selector).Matches(klabels.Set(pod.Labels)) {
					p.addMonitored(pod, m, s)
				}
			}
		}
		if p.effort > maxEffort {
			p.addRemark(referToPod(pod), "too many endpoints and ports select it: the rest are not scraped")
		}
	}
	return p
}

// admitMonitors returns, compiled, the monitors that are sound and for which their namespace has room.
func (p *plan) admitMonitors(all []*monitor) (admitted []*monitor) {
	counts, weights := map[string]int{}, map[string]int{}
	for _, m := range all {
		namespace := m.ref.Namespace
		hasRoom := weights[namespace]+m.weight <= limitWeight(namespace) && (counts[namespace] < maxMonitorsOfTenant || operator.IsClusterWide(namespace))
		m.setCompiled(hasRoom && m.err == nil)
		switch {
		case m.err != nil:
			m.setCompiled(false)
			p.addRemark(m.ref, "it is ignored: "+m.err.Error())
		case !hasRoom:
			p.addRemark(m.ref, "it is ignored: its namespace has too many monitors, or their regular expressions are too large")
		default:
			counts[namespace], weights[namespace], admitted = counts[namespace]+1, weights[namespace]+m.weight, append(admitted, m)
			if m.selectsForbiddenNamespaces() { // whatever is there: an event must not tell of it
				p.addRemark(m.ref, "only monitors in kube-system and monitoring may select pods of other namespaces")
			}
		}
	}
	return admitted
}

// spendEffort reports whether the pod that is being planned is worth so much more effort.
func (p *plan) spendEffort(effort int) bool {
	p.effort += effort
	return p.effort <= maxEffort
}

func (p *plan) addRemark(about corev1.ObjectReference, text string) {
	p.remarks[operator.Remark{About: about, Text: text}] = true
}

func referToPod(pod *corev1.Pod) corev1.ObjectReference {
	return corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID}
}

// addAnnotated plans what a pod's annotations ask for, as the job kubernetes-pods of Prometheus's chart does.
func (p *plan) addAnnotated(pod *corev1.Pod) {
	read := func(name string) string { return pod.Annotations[annotationPrefix+name] }
	if read("scrape") != "true" {
		return
	}
	e := endpoint{Path: read("path"), Scheme: read("scheme"), Params: url.Values{}}
	for key, value := range pod.Annotations {
		if name, ok := strings.CutPrefix(key, annotationPrefix+"param_"); ok {
			e.Params[name] = []string{value}
		}
	}
	ports := listPorts(pod)
	if read("port") != "" {
		ports = findPorts(pod, intstr.Parse(read("port")))
	}
	if len(ports) == 0 {
		p.addRemark(referToPod(pod), "it is not scraped: set a port in the annotation prometheus.io/port")
	}
	for _, port := range ports {
		if !p.spendEffort(effortOfTarget) {
			return
		}
		b := labels.NewBuilder(labels.EmptyLabels())
		copyLabels(b, "", pod.Labels)
		if err := p.addTarget(pod, port, &e, b.Set("job", "kubernetes-pods"), target{pool: "kubernetes-pods"}); err != nil {
			p.addRemark(referToPod(pod), "it is not scraped: "+err.Error())
		}
	}
}

// addMonitored plans what a monitor asks for of a pod; s is the Service by which it selects it, if any.
func (p *plan) addMonitored(pod *corev1.Pod, m *monitor, s *corev1.Service) {
	effort := 1
	if s != nil {
		effort += len(s.Spec.Ports)
	}
	for _, text := range m.remarks {
		p.addRemark(m.ref, text)
	}
	for i := range m.Endpoints {
		e := &m.Endpoints[i]
		if !p.spendEffort(effort) {
			return
		}
		for _, port := range e.choosePorts(pod, s) {
			if !p.spendEffort(effortOfTarget) {
				return
			}
			b := describePod(pod, port)
			b.Set("endpoint", cmp.Or(port.servicePort, port.name, strconv.Itoa(int(port.number))))
			if s == nil {
				b.Set("job", cmp.Or(pod.Labels[m.JobLabel], m.ref.Namespace+"/"+m.ref.Name))
			} else {
				describeEndpoint(b, pod, s, port)
				b.Set("job", cmp.Or(s.Labels[m.JobLabel], s.Name)).Set("service", s.Name)
				for _, name := range m.TargetLabels {
					copyLabels(b, "", map[string]string{name: s.Labels[name]})
				}
			}
			for _, name := range m.PodTargetLabels {
				copyLabels(b, "", map[string]string{name: pod.Labels[name]})
			}
			pool := fmt.Sprintf("%s/%s/%s/%d", strings.ToLower(m.ref.Kind[:1])+m.ref.Kind[1:], m.ref.Namespace, m.ref.Name, i)
			if err := p.addTarget(pod, port, e, b, target{pool: pool, sampleLimit: m.SampleLimit, version: m.version}); err != nil {
				p.addRemark(m.ref, "a pod is not scraped: "+err.Error())
			}
		}
	}
}

// addTarget completes t by the endpoint and by the labels in b, after their relabeling.
func (p *plan) addTarget(pod *corev1.Pod, port podPort, e *endpoint, b *labels.Builder, t target) error {
	pin := func() { b.Set("namespace", pod.Namespace).Set("pod", pod.Name).Set(store.NodeLabel, pod.Spec.NodeName) }
	pin()
	b.Set("container", port.container).Set(model.AddressLabel, net.JoinHostPort(pod.Status.PodIP, strconv.Itoa(int(port.number))))
	b.Set(model.SchemeLabel, strings.ToLower(cmp.Or(e.Scheme, "http"))).Set(model.MetricsPathLabel, cmp.Or(e.Path, "/metrics"))
	if !applyRelabelings(b, e.ofTargets, maxMetaBytes) {
		return nil
	}
	at := url.URL{Scheme: b.Get(model.SchemeLabel), Host: b.Get(model.AddressLabel), Path: b.Get(model.MetricsPathLabel)}
	host, number, _ := net.SplitHostPort(at.Host)
	if _, err := strconv.ParseUint(number, 10, 16); err != nil || host != pod.Status.PodIP || at.Scheme != "http" && at.Scheme != "https" {
		return errors.New("only ports on the pod's own address can be scraped, over http or https")
	}
	params := url.Values{}
	maps.Copy(params, e.Params)
	b.Set("instance", cmp.Or(b.Get("instance"), at.Host)).Range(func(l labels.Label) {
		if name, ok := strings.CutPrefix(l.Name, model.ParamLabelPrefix); ok {
			params.Set(name, l.Value)
		}
		if strings.HasPrefix(l.Name, model.ReservedLabelPrefix) {
			b.Del(l.Name)
		}
	})
	pin()
	at.RawQuery = params.Encode()
	t.url, t.labels, t.pinned, t.honorLabels, t.relabelings = at.String(), b.Labels(), []string{"namespace", "pod", store.NodeLabel}, e.HonorLabels, e.ofSeries
	t.interval = max(minInterval, cmp.Or(time.Duration(e.Interval), DefaultInterval))
	t.timeout = min(maxTimeout, t.interval, cmp.Or(time.Duration(e.ScrapeTimeout), DefaultTimeout))
	if t.labels.ByteSize() > store.MaxLabelBytes/2 || len(t.url) > store.MaxLabelBytes {
		return errors.New("its labels or its URL are too long")
	}
	if p.perPod++; p.perPod > maxPerPod {
		return fmt.Errorf("it has %d targets already", maxPerPod)
	}
	if p.perNamespace[pod.Namespace]++; p.perNamespace[pod.Namespace] > maxTargetsOfNamespace {
		return fmt.Errorf("its namespace has %d targets on this machine already", maxTargetsOfNamespace)
	}
	p.targets[fmt.Sprint(pod.UID, t.pool, t.version, t.url, t.labels)] = podTarget{t, referToPod(pod)}
	return nil
}
