package admit

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/warning"
	"k8s.io/component-base/metrics"
	"k8s.io/component-base/metrics/legacyregistry"
	podsecurity "k8s.io/pod-security-admission/admission"
	podsecurityconfig "k8s.io/pod-security-admission/admission/api"
	"k8s.io/pod-security-admission/admission/api/load"
	"k8s.io/pod-security-admission/admission/api/validation"
	podsecurityapi "k8s.io/pod-security-admission/api"
	podsecuritymetrics "k8s.io/pod-security-admission/metrics"
	podsecuritypolicy "k8s.io/pod-security-admission/policy"
)

// podSecurityLabels is the prefix of the labels that set the levels of a
// namespace.
const podSecurityLabels = "pod-security.kubernetes.io/"

// PodSecurityConfig parses a PodSecurityConfiguration; with nil it returns
// upstream's defaults, which restrict nothing.
func PodSecurityConfig(data []byte) (*podsecurityconfig.PodSecurityConfiguration, error) {
	c, err := load.LoadFromData(data)
	if err != nil {
		return nil, fmt.Errorf("read PodSecurityConfiguration: %w", err)
	}
	if errs := validation.ValidatePodSecurityConfiguration(c); len(errs) > 0 {
		return nil, fmt.Errorf("check PodSecurityConfiguration: %w", errs.ToAggregate())
	}
	return c, nil
}

// podSecurity implements the plugin PodSecurity with upstream's library. The
// library is loaded when the first namespace sets a level; until then a request
// costs a look at the labels of its namespace.
type podSecurity struct {
	reader             Reader
	restrictsByDefault bool // namespaces without labels have a level, too
	extractor          podsecurity.DefaultPodSpecExtractor
	library            func() (*podsecurity.Admission, error)
}

func newPodSecurity(c Config) *podSecurity {
	p := &podSecurity{reader: c.Reader}
	config := c.PodSecurity
	if config != nil {
		for _, level := range []string{config.Defaults.Enforce, config.Defaults.Audit, config.Defaults.Warn} {
			p.restrictsByDefault = p.restrictsByDefault || level != string(podsecurityapi.LevelPrivileged)
		}
	}
	p.library = sync.OnceValues(func() (*podsecurity.Admission, error) {
		if config == nil {
			var err error
			if config, err = PodSecurityConfig(nil); err != nil {
				return nil, err
			}
		}
		return p.newLibrary(config)
	})
	return p
}

func (p *podSecurity) newLibrary(config *podsecurityconfig.PodSecurityConfiguration) (*podsecurity.Admission, error) {
	evaluator, err := podsecuritypolicy.NewEvaluator(podsecuritypolicy.DefaultChecks(), nil)
	if err != nil {
		return nil, fmt.Errorf("create pod security checks: %w", err)
	}
	recorder := podsecuritymetrics.NewPrometheusRecorder(podsecurityapi.GetAPIVersion())
	recorder.MustRegister(func(all ...metrics.Registerable) {
		for _, m := range all {
			_ = legacyregistry.Register(m) // only tests have a second server in the process
		}
	})
	a := &podsecurity.Admission{
		Configuration: config, Evaluator: evaluator, Metrics: recorder, PodSpecExtractor: p.extractor,
		NamespaceGetter: p, PodLister: p,
	}
	if err := a.CompleteConfiguration(); err != nil {
		return nil, fmt.Errorf("complete pod security: %w", err)
	}
	if err := a.ValidateConfiguration(); err != nil {
		return nil, fmt.Errorf("check pod security: %w", err)
	}
	return a, nil
}

// GetNamespace implements the library's NamespaceGetter.
func (p *podSecurity) GetNamespace(_ context.Context, name string) (*corev1.Namespace, error) {
	ns := namespaceOf(p.reader, name)
	if ns == nil {
		return nil, apierrors.NewNotFound(corev1.Resource("namespaces"), name)
	}
	return ns, nil
}

// ListPods implements the library's PodLister.
func (p *podSecurity) ListPods(_ context.Context, namespace string) (all []*corev1.Pod, _ error) {
	for obj := range p.reader.Each("/pods", namespace) {
		if pod, ok := obj.(*corev1.Pod); ok {
			all = append(all, pod)
		}
	}
	return all, nil
}

// mustEvaluate reports whether a level other than privileged may apply to the
// request.
func (p *podSecurity) mustEvaluate(a admission.Attributes) bool {
	gr := a.GetResource().GroupResource()
	if gr == corev1.Resource("namespaces") {
		return a.GetSubresource() == "" && (p.restrictsByDefault || hasPodSecurityLabel(a.GetObject()) || hasPodSecurityLabel(a.GetOldObject()))
	}
	if !p.extractor.HasPodSpec(gr) {
		return false
	}
	if p.restrictsByDefault {
		return true
	}
	ns := namespaceOf(p.reader, a.GetNamespace())
	return ns == nil || hasPodSecurityLabel(ns)
}

func hasPodSecurityLabel(obj runtime.Object) bool {
	ns, ok := obj.(*corev1.Namespace)
	if !ok {
		return false
	}
	for label := range ns.Labels {
		if strings.HasPrefix(label, podSecurityLabels) {
			return true
		}
	}
	return false
}

// checkPodSecurity evaluates the request and returns upstream's error, warnings
// and audit annotations.
func (p *podSecurity) checkPodSecurity(ctx context.Context, a admission.Attributes) error {
	if !p.mustEvaluate(a) {
		return nil
	}
	library, err := p.library()
	if err != nil {
		return apierrors.NewInternalError(err)
	}
	response := library.Validate(ctx, securityAttributes{a})
	for _, w := range response.Warnings {
		warning.AddWarning(ctx, "", w)
	}
	for key, value := range response.AuditAnnotations {
		audit.AddAuditAnnotation(ctx, podsecurityapi.AuditAnnotationPrefix+key, value)
	}
	if response.Allowed {
		return nil
	}
	refused := apierrors.StatusError{}
	if generic, ok := errors.AsType[*apierrors.StatusError](admission.NewForbidden(a, errors.New("Not allowed by PodSecurity"))); ok { //nolint:staticcheck // upstream's words
		refused = *generic
	}
	if why := response.Result; why != nil {
		if why.Message != "" {
			refused.ErrStatus.Message = why.Message
		}
		if why.Reason != "" {
			refused.ErrStatus.Reason = why.Reason
		}
		if why.Details != nil {
			refused.ErrStatus.Details = why.Details
		}
		if why.Code != 0 {
			refused.ErrStatus.Code = why.Code
		}
	}
	return &refused
}

// securityAttributes adapts a request to the library's Attributes. The objects
// need no conversion: they are of version v1 already.
type securityAttributes struct{ admission.Attributes }

func (q securityAttributes) GetObject() (runtime.Object, error) { return q.Attributes.GetObject(), nil }

func (q securityAttributes) GetOldObject() (runtime.Object, error) {
	return q.Attributes.GetOldObject(), nil
}

func (q securityAttributes) GetOperation() admissionv1.Operation {
	return admissionv1.Operation(q.Attributes.GetOperation())
}

func (q securityAttributes) GetUserName() string { return q.GetUserInfo().GetName() }
