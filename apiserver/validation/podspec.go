package validation

import (
	"fmt"
	"math"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apimachinery "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// The limits of a resolver's configuration, those of libc.
const (
	maxNameservers  = 3
	maxSearches     = 32
	maxSearchChars  = 2048
	maxHostnameName = 64
)

// podCheck validates a pod spec.
type podCheck struct {
	*problems
	spec *corev1.PodSpec
	// meta is the pod's own metadata, nil for a template.
	meta *metav1.ObjectMeta
	// isPod is true for a pod, false for a template.
	isPod bool
	// tolerates lists the rules that the older object violates (ratcheting).
	tolerates tolerated

	volumes map[string]*corev1.VolumeSource
	claims  map[string]bool
}

func checkPodSpec(p *problems, path *field.Path, s, old *corev1.PodSpec, m *metav1.ObjectMeta, isPod bool) {
	c := &podCheck{problems: p, spec: s, meta: m, isPod: isPod, tolerates: violationsOf(old)}
	c.checkSpec(path)
}

// checkPodTemplate validates a pod template; old is nil on creation.
func checkPodTemplate(p *problems, path *field.Path, t, old *corev1.PodTemplateSpec) {
	p.checkLabels(path.Child("labels"), t.Labels)
	p.addErrors(apimachinery.ValidateAnnotations(t.Annotations, path.Child("annotations"))...)
	checkPodAnnotations(p, path.Child("annotations"), t.Annotations, &t.Spec)
	var before *corev1.PodSpec
	if old != nil {
		before = &old.Spec
	}
	checkPodSpec(p, path.Child("spec"), &t.Spec, before, nil, false)
	checkSeccompAnnotations(p, path.Child("spec"), &t.ObjectMeta, &t.Spec)
	if len(t.Spec.EphemeralContainers) > 0 {
		p.addForbidden(path.Child("spec", "ephemeralContainers"), "ephemeral containers not allowed in pod template")
	}
}

func (c *podCheck) checkSpec(path *field.Path) {
	s := c.spec
	if s.TerminationGracePeriodSeconds == nil {
		c.addRequired(path.Child("terminationGracePeriodSeconds"), "")
	}
	c.checkVolumes(path.Child("volumes"))
	c.checkClaims(path.Child("resourceClaims"))
	c.checkContainers(path.Child("containers"))
	c.checkInitContainers(path.Child("initContainers"))
	c.checkEphemeralContainers(path.Child("ephemeralContainers"))
	c.checkPodResources(path)
	c.checkHostPorts(path.Child("containers"))
	requireOneOf(c.problems, path.Child("restartPolicy"), s.RestartPolicy,
		corev1.RestartPolicyAlways, corev1.RestartPolicyOnFailure, corev1.RestartPolicyNever)
	requireOneOf(c.problems, path.Child("dnsPolicy"), s.DNSPolicy,
		corev1.DNSClusterFirstWithHostNet, corev1.DNSClusterFirst, corev1.DNSDefault, corev1.DNSNone)
	c.checkLabels(path.Child("nodeSelector"), s.NodeSelector)
	c.checkPodSecurity(path)
	c.checkAffinity(path.Child("affinity"))
	c.checkDNS(path.Child("dnsConfig"))
	c.checkGates(path)
	c.checkSpread(path.Child("topologySpreadConstraints"))
	c.checkWindowsHostProcess(path)
	c.checkHostUsers(path)
	c.checkNames(path)
	c.checkTolerations(path.Child("tolerations"), s.Tolerations)
	for i, a := range s.HostAliases {
		at := path.Child("hostAliases").Index(i)
		c.checkIP(at.Child("ip"), a.IP)
		for j, name := range a.Hostnames {
			c.problems.checkFormat(at.Child("hostnames").Index(j), name, validation.IsDNS1123Subdomain)
		}
	}
	c.checkScheduling(path)
	c.checkOS(path)
	c.checkFileKeys(path)
}

// checkNames validates the fields with names of other objects and hosts.
func (c *podCheck) checkNames(path *field.Path) {
	s := c.spec
	c.checkHostnameOverride(path.Child("hostnameOverride"))
	if s.ServiceAccountName != "" {
		c.checkName(path.Child("serviceAccountName"), s.ServiceAccountName, apimachinery.ValidateServiceAccountName)
	}
	if s.DeprecatedServiceAccount != s.ServiceAccountName {
		c.addInvalid(path.Child("deprecatedServiceAccount"), s.DeprecatedServiceAccount,
			fmt.Sprintf("must be the same as serviceAccountName: %q", s.ServiceAccountName))
	}
	if s.NodeName != "" {
		c.checkName(path.Child("nodeName"), s.NodeName, apimachinery.NameIsDNSSubdomain)
	}
	if n := s.ActiveDeadlineSeconds; n != nil && (*n < 1 || *n > math.MaxInt32) {
		c.addInvalid(path.Child("activeDeadlineSeconds"), *n, validation.InclusiveRangeError(1, math.MaxInt32))
	}
	if s.Hostname != "" {
		c.problems.checkFormat(path.Child("hostname"), s.Hostname, validation.IsDNS1123Label)
	}
	if s.Subdomain != "" {
		c.problems.checkFormat(path.Child("subdomain"), s.Subdomain, validation.IsDNS1123Label)
	}
}

func (c *podCheck) checkScheduling(path *field.Path) {
	s := c.spec
	if s.PriorityClassName != "" {
		c.checkName(path.Child("priorityClassName"), s.PriorityClassName, apimachinery.NameIsDNSSubdomain)
	}
	if s.RuntimeClassName != nil {
		c.checkName(path.Child("runtimeClassName"), *s.RuntimeClassName, apimachinery.NameIsDNSSubdomain)
	}
	if s.PreemptionPolicy != nil {
		requireOneOf(c.problems, path.Child("preemptionPolicy"), *s.PreemptionPolicy,
			corev1.PreemptLowerPriority, corev1.PreemptNever)
	}
	if s.Overhead != nil {
		c.checkOverhead(path.Child("overhead"))
	}
}

func (c *podCheck) checkHostnameOverride(path *field.Path) {
	name := c.spec.HostnameOverride
	if name == nil {
		return
	}
	if valueOrZero(c.spec.SetHostnameAsFQDN) {
		c.addForbidden(path, "may not be specified when setHostnameAsFQDN is true")
	}
	if c.spec.HostNetwork {
		c.addForbidden(path, "may not be specified when hostNetwork is true")
	}
	if len(*name) > maxHostnameName {
		c.addErrors(field.TooLong(path, "", maxHostnameName))
	}
	c.problems.checkFormat(path, *name, validation.IsDNS1123Subdomain)
}

// checkHostPorts demands hostPort = containerPort in pods with hostNetwork.
func (c *podCheck) checkHostPorts(path *field.Path) {
	if !c.spec.HostNetwork {
		return
	}
	for i := range c.spec.Containers {
		for j, port := range c.spec.Containers[i].Ports {
			if port.HostPort != port.ContainerPort && (c.isPod || port.HostPort != 0) {
				c.addInvalid(path.Index(i).Child("ports").Index(j).Child("hostPort"), port.HostPort,
					"must match `containerPort` when `hostNetwork` is true")
			}
		}
	}
}

func (c *podCheck) checkDNS(path *field.Path) {
	d := c.spec.DNSConfig
	if c.spec.DNSPolicy == corev1.DNSNone {
		if d == nil {
			c.addRequired(path, "must provide `dnsConfig` when `dnsPolicy` is None")
			return
		}
		if len(d.Nameservers) == 0 {
			c.addRequired(path.Child("nameservers"), "must provide at least one DNS nameserver when `dnsPolicy` is None")
			return
		}
	}
	if d == nil {
		return
	}
	at := path.Child("nameservers")
	if len(d.Nameservers) > maxNameservers {
		c.addInvalid(at, d.Nameservers, fmt.Sprintf("must not have more than %d nameservers", maxNameservers))
	}
	for i, ip := range d.Nameservers {
		c.checkIP(at.Index(i), ip)
	}
	at = path.Child("searches")
	if len(d.Searches) > maxSearches {
		c.addInvalid(at, d.Searches, fmt.Sprintf("must not have more than %d search paths", maxSearches))
	}
	if len(strings.Join(d.Searches, " ")) > maxSearchChars {
		c.addInvalid(at, d.Searches, fmt.Sprintf("must not have more than %d characters (including spaces) in the search list", maxSearchChars))
	}
	for i, s := range d.Searches {
		if s != "." {
			c.problems.checkFormat(at.Index(i), strings.TrimSuffix(s, "."), validation.IsDNS1123SubdomainWithUnderscore)
		}
	}
	for i, o := range d.Options {
		if o.Name == "" {
			c.addRequired(path.Child("options").Index(i), "must not be empty")
		}
	}
}

func (c *podCheck) checkGates(path *field.Path) {
	for i, g := range c.spec.ReadinessGates {
		c.problems.checkFormat(path.Child("readinessGates").Index(i).Child("conditionType"), string(g.ConditionType), validation.IsQualifiedName)
	}
	seen := map[string]bool{}
	for i, g := range c.spec.SchedulingGates {
		at := path.Child("schedulingGates").Index(i)
		c.problems.checkFormat(at, g.Name, validation.IsQualifiedName)
		if seen[g.Name] {
			c.addDuplicate(at, g.Name)
		}
		seen[g.Name] = true
	}
	checkSchedulingGroup(c.problems, path.Child("schedulingGroup"), c.spec.SchedulingGroup)
}

// checkHostUsers refuses the host's other namespaces for pods with a user
// namespace.
func (c *podCheck) checkHostUsers(path *field.Path) {
	const why = "when `hostUsers` is false"
	if c.usesHostUsers() {
		return
	}
	if c.spec.HostNetwork && !c.tolerates.hostNetworkInUserNamespace {
		c.addForbidden(path.Child("hostNetwork"), why)
	}
	if c.spec.HostPID {
		c.addForbidden(path.Child("HostPID"), why)
	}
	if c.spec.HostIPC {
		c.addForbidden(path.Child("HostIPC"), why)
	}
	if c.tolerates.volumeDevicesInUserNamespace {
		return
	}
	eachContainer(c.spec, path, func(ctr *corev1.Container, at *field.Path) {
		if len(ctr.VolumeDevices) > 0 {
			c.addForbidden(at.Child("volumeDevices"), why)
		}
	})
}

func (c *podCheck) usesHostUsers() bool { return c.spec.HostUsers == nil || *c.spec.HostUsers }

// eachContainer calls visit for the init, ordinary and ephemeral containers, in
// this order.
func eachContainer(s *corev1.PodSpec, path *field.Path, visit func(*corev1.Container, *field.Path)) {
	for i := range s.InitContainers {
		visit(&s.InitContainers[i], path.Child("initContainers").Index(i))
	}
	for i := range s.Containers {
		visit(&s.Containers[i], path.Child("containers").Index(i))
	}
	for i := range s.EphemeralContainers {
		visit((*corev1.Container)(&s.EphemeralContainers[i].EphemeralContainerCommon), path.Child("ephemeralContainers").Index(i))
	}
}

// checkFileKeys demands that environment files be in emptyDir volumes.
func (c *podCheck) checkFileKeys(path *field.Path) {
	eachContainer(c.spec, path, func(ctr *corev1.Container, at *field.Path) {
		for i, e := range ctr.Env {
			if e.ValueFrom == nil || e.ValueFrom.FileKeyRef == nil {
				continue
			}
			name := e.ValueFrom.FileKeyRef.VolumeName
			where := at.Child("env").Index(i).Child("valueFrom", "fileKeyRef", "volumeName")
			source := sourceNamed(c.spec, name)
			if source == nil {
				c.addErrors(field.NotFound(where, name))
			} else if source.EmptyDir == nil {
				c.addInvalid(where, name, "referenced volume must be of type emptyDir")
			}
		}
	})
}

func sourceNamed(s *corev1.PodSpec, name string) *corev1.VolumeSource {
	for i := len(s.Volumes) - 1; i >= 0; i-- {
		if s.Volumes[i].Name == name {
			return &s.Volumes[i].VolumeSource
		}
	}
	return nil
}
