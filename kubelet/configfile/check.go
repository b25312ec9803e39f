package configfile

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	cliflag "k8s.io/component-base/cli/flag"
	"k8s.io/component-helpers/node/util/sysctl"
	"k8s.io/kubelet/config/v1beta1"
)

// dropHarmful unsets values of honoured fields that were right for another machine
// and would break or weaken this one, and names them.
func dropHarmful(s *Settings) []Ignored {
	var out []Ignored
	if path := s.ResolverConfig; path != nil && *path != "" {
		if _, err := os.Stat(*path); err != nil {
			out, s.ResolverConfig = append(out, Ignored{"resolvConf", "this machine has no " + *path}), nil
		}
	}
	if v, err := cliflag.TLSVersion(s.TLSMinVersion); err == nil && v < tls.VersionTLS12 {
		out, s.TLSMinVersion = append(out, Ignored{"tlsMinVersion", "versions older than TLS 1.2 are not supported"}), ""
	}
	s.TLSCipherSuites = slices.DeleteFunc(s.TLSCipherSuites, func(name string) bool {
		_, weak := cliflag.InsecureTLSCiphers()[name]
		if weak {
			out = append(out, Ignored{"tlsCipherSuites: " + name, "it is insecure"})
		}
		return weak
	})
	return out
}

// checkSettings returns the first value that makes no sense. Defaults have not been set.
func checkSettings(s *Settings) error {
	return cmp.Or(checkPodSettings(s), checkImageSettings(s), checkSysctls(s), checkTaints(s.RegisterWithTaints), checkServerSettings(s), checkShutdown(s))
}

func checkShutdown(s *Settings) error {
	const longest = 24 * time.Hour
	if s.ShutdownGracePeriod.Duration != 0 && len(s.ShutdownGracePeriodByPodPriority) > 0 {
		return errors.New("shutdownGracePeriodByPodPriority: cannot be set together with shutdownGracePeriod")
	}
	for _, p := range s.ShutdownGracePeriodByPodPriority {
		if err := checkRange("shutdownGracePeriodSeconds", &p.ShutdownGracePeriodSeconds, 0, int64(longest/time.Second)); err != nil {
			return err
		}
	}
	return cmp.Or(
		checkPeriod("shutdownGracePeriod", &s.ShutdownGracePeriod, 0, longest),
		checkPeriod("shutdownGracePeriodCriticalPods", &s.ShutdownGracePeriodCriticalPods, 0, s.ShutdownGracePeriod.Duration),
	)
}

func checkServerSettings(s *Settings) error {
	if _, err := netip.ParseAddr(s.HealthzBindAddress); err != nil && s.HealthzBindAddress != "" {
		return fmt.Errorf("healthzBindAddress %q: want an IP address", s.HealthzBindAddress)
	}
	return cmp.Or(checkRange("healthzPort", s.HealthzPort, 0, math.MaxUint16), RestrictTLS(&tls.Config{}, s))
}

// checkRange checks a number that may not be set.
func checkRange[T cmp.Ordered](name string, v *T, least, most T) error {
	switch {
	case v == nil:
	case *v < least:
		return fmt.Errorf("%s %v: must be at least %v", name, *v, least)
	case *v > most:
		return fmt.Errorf("%s %v: must be at most %v", name, *v, most)
	}
	return nil
}

// checkPeriod checks a duration that may not be set.
func checkPeriod(name string, d *metav1.Duration, least, most time.Duration) error {
	if d == nil {
		return nil
	}
	return checkRange(name, &d.Duration, least, most)
}

func checkPodSettings(s *Settings) error {
	if s.StaticPodPath != "" && !filepath.IsAbs(s.StaticPodPath) {
		return fmt.Errorf("staticPodPath %q: want an absolute path", s.StaticPodPath)
	}
	if s.ContainerLogMaxSize != "" {
		if q, err := resource.ParseQuantity(s.ContainerLogMaxSize); err != nil || q.Sign() <= 0 {
			return fmt.Errorf("containerLogMaxSize %q: want a size such as 10Mi", s.ContainerLogMaxSize)
		}
	}
	return cmp.Or(
		checkRange("maxPods", &s.MaxPods, 0, math.MaxInt32),
		checkPeriod("fileCheckFrequency", &s.FileCheckFrequency, 0, math.MaxInt64),
		checkPeriod("httpCheckFrequency", &s.HTTPCheckFrequency, 0, math.MaxInt64),
		checkRange("podsPerCore", &s.PodsPerCore, 0, math.MaxInt32),
		checkRange("nodeStatusMaxImages", s.NodeStatusMaxImages, -1, math.MaxInt32),
		checkRange("containerLogMaxFiles", s.ContainerLogMaxFiles, 2, math.MaxInt32),
		checkPeriod("containerLogMonitorInterval", s.ContainerLogMonitorInterval, 3*time.Second, math.MaxInt64),
		checkPeriod("cpuCFSQuotaPeriod", s.CPUCFSQuotaPeriod, time.Millisecond, time.Second),
		checkPeriod("crashLoopBackOff.maxContainerRestartPeriod", s.CrashLoopBackOff.MaxContainerRestartPeriod, time.Second, 5*time.Minute),
		checkPeriod("runtimeRequestTimeout", &s.RuntimeRequestTimeout, 0, 24*time.Hour),
	)
}

func checkImageSettings(s *Settings) error {
	full := *s.DeepCopy()
	SetDefaults(&full)
	policy, youngest, oldest := full.ImagePullCredentialsVerificationPolicy, full.ImageMinimumGCAge.Duration, s.ImageMaximumGCAge.Duration
	policies := []v1beta1.ImagePullCredentialsVerificationPolicy{
		v1beta1.NeverVerify, v1beta1.NeverVerifyPreloadedImages, v1beta1.NeverVerifyAllowlistedImages, v1beta1.AlwaysVerify,
	}
	switch {
	case !slices.Contains(policies, policy):
		return fmt.Errorf("imagePullCredentialsVerificationPolicy %q: want one of %q", policy, policies)
	case len(s.PreloadedImagesVerificationAllowlist) > 0 && policy != v1beta1.NeverVerifyAllowlistedImages:
		return fmt.Errorf("preloadedImagesVerificationAllowlist: it needs the policy %s", v1beta1.NeverVerifyAllowlistedImages)
	case oldest != 0 && oldest <= youngest:
		return fmt.Errorf("imageMaximumGCAge %v: must be more than imageMinimumGCAge, %v", oldest, youngest)
	}
	mostPulls := int32(math.MaxInt32)
	if *full.SerializeImagePulls {
		mostPulls = 1
	}
	return cmp.Or(
		checkRange("maxParallelImagePulls", s.MaxParallelImagePulls, 1, mostPulls),
		checkRange("registryPullQPS", s.RegistryPullQPS, 0, math.MaxInt32),
		checkRange("registryBurst", &s.RegistryBurst, 0, math.MaxInt32),
		checkRange("imageGCHighThresholdPercent", s.ImageGCHighThresholdPercent, 1, 100),
		checkRange("imageGCLowThresholdPercent", s.ImageGCLowThresholdPercent, 0, *full.ImageGCHighThresholdPercent-1),
		checkPeriod("imageMinimumGCAge", &s.ImageMinimumGCAge, 0, math.MaxInt64),
	)
}

// checkSysctls refuses sysctls by which a pod would change the whole machine.
func checkSysctls(s *Settings) error {
	for _, name := range slices.Concat(s.AllowedUnsafeSysctls, slices.Sorted(maps.Keys(s.DefaultPodSysctls))) {
		if namespace, _, _ := sysctl.GetNamespace(name); namespace == sysctl.UnknownNamespace {
			return fmt.Errorf("sysctl %q: it is not namespaced", name)
		}
	}
	return nil
}

// checkTaints refuses taints with which the Node could not be registered.
func checkTaints(taints []corev1.Taint) error {
	effects := []corev1.TaintEffect{corev1.TaintEffectNoSchedule, corev1.TaintEffectPreferNoSchedule, corev1.TaintEffectNoExecute}
	for i, t := range taints {
		wrong := append(validation.IsQualifiedName(t.Key), validation.IsValidLabelValue(t.Value)...)
		if !slices.Contains(effects, t.Effect) {
			wrong = append(wrong, fmt.Sprintf("want one of the effects %q", effects))
		}
		if slices.ContainsFunc(taints[:i], func(other corev1.Taint) bool { return other.MatchTaint(&t) }) {
			wrong = append(wrong, "it is listed twice")
		}
		if len(wrong) > 0 {
			return fmt.Errorf("registerWithTaints %q: %s", t.ToString(), wrong[0])
		}
	}
	return nil
}

// RestrictTLS narrows a server's versions, cipher suites and curves to those of the
// settings. It keeps a higher version and the suites that c has, which come from flags.
func RestrictTLS(c *tls.Config, s *Settings) error {
	version, err := cliflag.TLSVersion(s.TLSMinVersion)
	if err != nil {
		return fmt.Errorf("tlsMinVersion %q: want one of %s", s.TLSMinVersion, strings.Join(cliflag.TLSPossibleVersions(), ", "))
	}
	suites, err := cliflag.TLSCipherSuites(s.TLSCipherSuites)
	if err != nil {
		return fmt.Errorf("tlsCipherSuites: %w", err)
	}
	c.MinVersion = max(c.MinVersion, version)
	if len(c.CipherSuites) == 0 {
		c.CipherSuites = suites
	}
	for _, id := range s.TLSCurvePreferences {
		curve := tls.CurveID(id)
		if int32(curve) != id || strings.HasPrefix(curve.String(), "CurveID(") {
			return fmt.Errorf("tlsCurvePreferences: unknown key exchange %d", id)
		}
		c.CurvePreferences = append(slices.Clone(c.CurvePreferences), curve)
	}
	return nil
}
