package kubelet

import (
	"path/filepath"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"skein.dev/skein/kubelet/credentials"
	"skein.dev/skein/kubelet/images"
	"skein.dev/skein/kubelet/pressure"
	"skein.dev/skein/kubelet/spec"
)

// This file turns Config.Settings, whose defaults are set, into the terms of the kubelet's parts.

// maxPods returns how many pods a node with so many CPUs takes.
func (c *Config) maxPods(cpus int64) int64 {
	most := int64(c.Settings.MaxPods)
	if perCore := int64(c.Settings.PodsPerCore); perCore > 0 {
		return min(most, perCore*cpus)
	}
	return most
}

// actionTimeout bounds one action, and never ends a call that runtimeRequestTimeout allows.
func (c *Config) actionTimeout() time.Duration {
	return max(actionTimeout, 2*c.Settings.RuntimeRequestTimeout.Duration)
}

// maxRestartDelay returns the longest back-off of a crashing container, 0 for the usual one.
func (c *Config) maxRestartDelay() time.Duration {
	if d := c.Settings.CrashLoopBackOff.MaxContainerRestartPeriod; d != nil {
		return d.Duration
	}
	return 0
}

func (c *Config) limitTuning() spec.Tuning {
	s := &c.Settings
	t := spec.Tuning{NoQuota: s.CPUCFSQuota != nil && !*s.CPUCFSQuota, SingleProcessOOMKill: isTrue(s.SingleProcessOOMKill)}
	if s.CPUCFSQuotaPeriod != nil {
		t.QuotaPeriod = s.CPUCFSQuotaPeriod.Duration
	}
	return t
}

func (c *Config) logLimits() logLimits {
	size := resource.MustParse(c.Settings.ContainerLogMaxSize) // configfile has checked it
	return logLimits{bytes: size.Value(), files: int(*c.Settings.ContainerLogMaxFiles)}
}

func (c *Config) imageCollection() pressure.ImagePolicy {
	s := &c.Settings
	return pressure.ImagePolicy{
		High: int64(*s.ImageGCHighThresholdPercent), Low: int64(*s.ImageGCLowThresholdPercent),
		MinAge: s.ImageMinimumGCAge.Duration, MaxAge: s.ImageMaximumGCAge.Duration,
	}
}

// newPuller returns the puller of the node's images.
func (k *Kubelet) newPuller() *images.Puller {
	s := &k.cfg.Settings
	keyring := credentials.NewKeyring(credentials.Config{
		DockerConfigFile: filepath.Join(k.cfg.RootDir, "config.json"), Plugins: k.cfg.CredentialProviders, Accounts: k.objects, Log: k.log,
	})
	return images.New(images.Config{
		Runtime: k.runtime, Secrets: k.objects, Keyring: keyring, Peers: k.cfg.ImagePeers, RecordFile: filepath.Join(k.cfg.RootDir, "images.json"),
		MaxParallel: int(*s.MaxParallelImagePulls), QPS: int(*s.RegistryPullQPS), Burst: int(s.RegistryBurst),
		Verification: s.ImagePullCredentialsVerificationPolicy, Allowlist: s.PreloadedImagesVerificationAllowlist,
	})
}

func isTrue(b *bool) bool { return b != nil && *b }
