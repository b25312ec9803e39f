package config

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/apiserver/defaulting"
	"skein.dev/skein/apiserver/kinds"
	"skein.dev/skein/apiserver/validation"
	"skein.dev/skein/internal/host/agentdirs"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/lib/statefile"
	"skein.dev/skein/kubelet"
	"skein.dev/skein/kubelet/configfile"
	"skein.dev/skein/kubelet/credentials"
	"skein.dev/skein/kubelet/pressure"
	"skein.dev/skein/kubelet/staticpod"
)

// deriveKubeletSettings returns the kubelet's settings that flags and the mesh decide, and
// no file can change. A flag that has its default says nothing: a peer keeps the values
// of its flags, not which of them were given.
func (c Config) deriveKubeletSettings() configfile.Settings {
	s := configfile.Settings{
		Port: int32(c.NodePort), ClusterDomain: c.ClusterDomain, CgroupRoot: c.CgroupParent, ContainerRuntimeEndpoint: c.RuntimeEndpoint,
	}
	for _, a := range (datadir.Settings{ServiceCIDRs: c.ServiceCIDRs}).DNSAddresses() {
		s.ClusterDNS = append(s.ClusterDNS, a.String())
	}
	if c.ImageHigh != DefaultConfig().ImageHigh {
		s.ImageGCHighThresholdPercent = new(int32(c.ImageHigh))
	}
	s.EvictionHard, _ = c.parseEvictionHard() // Complete has refused bad ones
	if c.PodMaxPIDs != 0 {
		s.PodPidsLimit = &c.PodMaxPIDs
	}
	if c.SeccompDefault {
		s.SeccompDefault = new(true)
	}
	return s
}

// kubeletConfig is the kubelet's configuration, as it was read and what becomes of it.
type kubeletConfig struct {
	document configfile.Document
	settings configfile.Settings
	ignored  []configfile.Ignored
}

// readKubeletConfig reads a file and its drop-ins, and lets the peer's own settings outrank them.
func (c Config) readKubeletConfig(file, dropIns string) (k kubeletConfig, err error) {
	if k.document, err = configfile.Read(file, dropIns); err == nil {
		k.settings, k.ignored, err = k.document.Resolve(c.deriveKubeletSettings())
	}
	if err == nil {
		err = kubelet.CheckResources(k.settings, c.DataDir)
	}
	if err != nil {
		return k, hint.Add(fmt.Errorf("kubelet-config: %w", err), "fix the file; it must be a valid KubeletConfiguration")
	}
	return k, nil
}

// checkKubeletFiles returns what is wrong with the files that configure the kubelet.
func (c Config) checkKubeletFiles() error {
	for _, path := range []string{c.KubeletConfig, c.KubeletConfigDir, c.CredentialConfig, c.CredentialBinDir} {
		if strings.HasPrefix(filepath.Clean(path)+"/", agentdirs.WellKnownKubeletDir+"/") {
			return hint.Add(fmt.Errorf("%s: the peer mounts its own directory over %s", path, agentdirs.WellKnownKubeletDir), "copy it to /etc/skein and use that path")
		}
	}
	_, err := c.readKubeletConfig(c.KubeletConfig, c.KubeletConfigDir)
	return errors.Join(err, c.checkCredentialProviders())
}

func (c Config) checkCredentialProviders() error {
	if c.CredentialConfig != "" && c.CredentialBinDir == "" {
		return hint.Add(errors.New("image-credential-provider-config: the directory of its binaries is not set"), "set it with --image-credential-provider-bin-dir")
	}
	plugins, err := credentials.ReadPlugins(c.CredentialConfig, c.CredentialBinDir)
	for i := range plugins {
		err = cmp.Or(err, plugins[i].CheckProgram())
	}
	if err != nil {
		return hint.Add(fmt.Errorf("image-credential-provider-config: %w", err), "fix the file, or install the binary that it names")
	}
	return nil
}

// adviseKubeletConfig returns a line for each setting of the kubelet that is not honoured,
// and for each static pod that will not run.
func (c Config) adviseKubeletConfig(ctx context.Context) []string {
	k, _ := c.readKubeletConfig(c.KubeletConfig, c.KubeletConfigDir) // CheckFiles has refused a bad one
	var out []string
	for _, i := range k.ignored {
		out = append(out, "kubelet-config: "+i.String())
	}
	for _, err := range c.listRefusedStaticPods(ctx) {
		out = append(out, "static pod not run: "+err.Error())
	}
	return out
}

// listRefusedStaticPods returns an error, which begins with the path, for each file with a pod that will not run.
func (c Config) listRefusedStaticPods(ctx context.Context) []error {
	k, _ := c.readKubeletConfig(c.KubeletConfig, c.KubeletConfigDir) // a bad one names no directory
	source := staticpod.Source{Node: c.Name, Path: k.settings.StaticPodPath, Prepare: NewStaticPodPreparer(ctx)}
	_, refused := source.ReadFiles(nil)
	return refused
}

// NewStaticPodPreparer returns what the API server does to a new pod before admission, for
// pods that never pass through it.
func NewStaticPodPreparer(ctx context.Context) func(*corev1.Pod) error {
	return func(pod *corev1.Pod) error {
		defaulting.Pod(pod)
		kinds.Pod().Strategy.PrepareCreate(ctx, pod)
		wrong := apivalidation.ValidateObjectMeta(&pod.ObjectMeta, true, apivalidation.NameIsDNSSubdomain, field.NewPath("metadata"))
		return append(wrong, validation.Pod(pod)...).ToAggregate()
	}
}

// LoadKubeletSettings returns the settings for the kubelet of a daemon that starts. If the
// files have been spoilt since the last start, that start's settings hold: the guard
// restarts a daemon unasked, and the mesh must not lose a voter to a typing error.
func LoadKubeletSettings(ctx context.Context, c Config, log *slog.Logger) (configfile.Settings, error) {
	last := filepath.Join(c.DataDir, datadir.LastKubeletConfigFile)
	k, err := c.readKubeletConfig(c.KubeletConfig, c.KubeletConfigDir)
	if err != nil {
		before, lastErr := c.readKubeletConfig(last, "")
		if lastErr != nil {
			return k.settings, parts.Fatal(err)
		}
		log.ErrorContext(ctx, "cannot read the kubelet configuration, using that of the last start", "err", err)
		return before.settings, nil
	}
	for _, i := range k.ignored {
		log.WarnContext(ctx, "ignoring unsupported kubelet setting", "field", i.Field, "why", i.Why)
	}
	if err := keepDocument(last, k.document); err != nil {
		log.WarnContext(ctx, "cannot save a copy of the kubelet configuration", "err", err)
	}
	return k.settings, nil
}

// keepDocument writes d to path; for an empty one there is no file.
func keepDocument(path string, d configfile.Document) error {
	if len(d) == 0 {
		if err := os.Remove(path); !errors.Is(err, os.ErrNotExist) {
			return err
		}
		return nil
	}
	return statefile.Write(path, d, statefile.Synced)
}

// computeDiskReserve returns how many bytes of a disk must stay free: with less the node has the
// condition DiskPressure and evicts pods.
func (c Config) computeDiskReserve(capacity int64) int64 {
	k, _ := c.readKubeletConfig(c.KubeletConfig, c.KubeletConfigDir) // CheckFiles has refused a bad one
	thresholds, _ := pressure.ListThresholds(&k.settings)
	var most int64
	for _, t := range thresholds {
		if t.Signal == pressure.NodeDisk || t.Signal == pressure.ImageDisk {
			most = max(most, t.MinAvailable(pressure.Sample{Capacity: capacity}))
		}
	}
	return most
}
