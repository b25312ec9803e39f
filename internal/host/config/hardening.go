package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"sigs.k8s.io/yaml"

	"skein.dev/skein/internal/userfile"
)

// Control is one rule of the CIS Kubernetes Benchmark, as it applies to a peer.
type Control struct {
	// Section is the benchmark's. The numbers within a section change from release to release.
	Section string
	Rule    string
	// Remedy is empty if the peer keeps the rule.
	Remedy string
}

// CheckHardening compares a peer's settings and files with the rules that a setting can break.
// docs/operate/security.md has those that always hold, and those that are about what is in the cluster.
func CheckHardening(c Config, configFile string) []Control {
	files := []string{
		configFile, c.DataDir, c.Kubeconfig, c.ManifestsDir, c.ProvidersDir, c.Cloud.ConfigFile, c.SchedulerConfig, c.Logs.Forward.HeadersFile, c.Logs.Forward.KeyFile,
		c.AuthenticationConfig, c.AuthorizationConfig, c.TokenWebhookConfig, c.API.AdmissionFile, c.API.EncryptionFile,
		c.API.Audit.PolicyFile, c.API.Audit.LogOptions.Path, c.API.Audit.WebhookOptions.ConfigFile,
		c.KubeletConfig, c.KubeletConfigDir, c.CredentialConfig, c.CredentialBinDir, c.DropInDir,
	}
	all := []Control{{"1.1", "only root reads the peer's data, kubeconfig and configuration", findOpenFile(files)}}
	if !c.worker {
		all = append(all, c.checkAPIHardening()...)
	}
	if c.APIOnly() {
		return all
	}
	given, _ := c.readKubeletConfig(c.KubeletConfig, c.KubeletConfigDir) // a bad one keeps the peer from starting
	k := given.settings
	return append(all,
		Control{"4.2", "containers have a seccomp profile unless they ask for another", adviseUnless(k.SeccompDefault != nil && *k.SeccompDefault, "set --seccomp-default")},
		Control{"4.2", "the number of processes per pod is limited", adviseUnless(k.PodPidsLimit == nil || *k.PodPidsLimit > 0, "omit --pod-max-pids and podPidsLimit, or set a positive limit")},
	)
}

// adviseUnless returns the remedy of a rule that is not met, "" if it is.
func adviseUnless(ok bool, remedy string) string {
	if ok {
		return ""
	}
	return remedy
}

func (c *Config) checkAPIHardening() []Control {
	var authentication struct {
		Anonymous *struct {
			Enabled    bool
			Conditions []any
		}
	}
	var admission struct{ Plugins []admissionPlugin }
	readLoosely(c.AuthenticationConfig, &authentication)
	var encryption struct{ Resources []encryptionRule }
	readLoosely(c.API.AdmissionFile, &admission)
	readLoosely(c.API.EncryptionFile, &encryption)
	anonymous, log := authentication.Anonymous, c.API.Audit.LogOptions
	audits := c.API.Audit.PolicyFile != "" && (log.Path != "" || c.API.Audit.WebhookOptions.ConfigFile != "")
	all := []Control{
		{"1.2", "anonymous requests are refused, except on listed paths", adviseUnless(anonymous != nil && (!anonymous.Enabled || len(anonymous.Conditions) > 0), "disable or restrict anonymous access in --authentication-config")},
		{"1.2", "Secrets are encrypted", adviseUnless(!slices.ContainsFunc(encryption.Resources, leavesSecretsPlain), "put another provider before identity in --encryption-provider-config")},
		{"1.2", "profiles are not served", adviseUnless(!c.API.Profiling, "set --profiling=false")},
		{"1.2", "all TLS is forward secret and authenticated", adviseUnless(c.API.TLSMinVersion == "VersionTLS13" || len(c.API.TLSCipherSuites) > 0 && !slices.ContainsFunc(c.API.TLSCipherSuites, isWeakSuite),
			"set --tls-min-version=VersionTLS13, or name suites with ECDHE and GCM or CHACHA20")},
	}
	for _, name := range []string{"AlwaysPullImages", "DenyServiceExternalIPs", "EventRateLimit"} {
		all = append(all, Control{"1.2", "the admission plugin " + name + " runs", adviseUnless(slices.Contains(c.API.EnablePlugins, name), "add it to --enable-admission-plugins")})
	}
	for _, name := range []string{"NamespaceLifecycle", "NodeRestriction", "PodSecurity", "ServiceAccount"} {
		all = append(all, Control{"1.2", "the admission plugin " + name + " runs", adviseUnless(!slices.Contains(c.API.DisablePlugins, name), "remove it from --disable-admission-plugins")})
	}
	return append(all,
		Control{"1.2", "an audit log is kept for 30 days, in 10 files of 100 MB", adviseUnless(audits && log.Path != "" && log.Path != "-" && log.MaxAge >= 30 && log.MaxBackups >= 10 && log.MaxSize >= 100,
			"set --audit-log-path, --audit-log-maxage=30, --audit-log-maxbackup=10 and --audit-log-maxsize=100")},
		Control{"3.2", "there is an audit policy", adviseUnless(audits, "set --audit-policy-file")},
		Control{"5.2", "the baseline Pod Security Standard is enforced by default", adviseUnless(c.enforcesBaseline(admission.Plugins),
			"give PodSecurity the default `enforce: baseline` in --admission-control-config-file")},
	)
}

func isWeakSuite(name string) bool {
	return !strings.Contains(name, "_ECDHE_") || !strings.Contains(name, "_GCM_") && !strings.Contains(name, "_CHACHA20_")
}

// encryptionRule is one of the resources of an EncryptionConfiguration.
type encryptionRule struct {
	Resources []string
	Providers []map[string]any
}

func leavesSecretsPlain(r encryptionRule) bool {
	hasSecrets := slices.ContainsFunc(r.Resources, func(name string) bool { return slices.Contains([]string{"secrets", "secrets.", "*.", "*.*"}, name) })
	return hasSecrets && len(r.Providers) > 0 && r.Providers[0]["identity"] != nil
}

// admissionPlugin has those fields of an AdmissionConfiguration's plugin that say what PodSecurity enforces.
type admissionPlugin struct {
	Name, Path    string
	Configuration *struct{ Defaults struct{ Enforce string } }
}

// enforcesBaseline reads the plugins as the API server does: the last counts, and its file only without a configuration.
func (c *Config) enforcesBaseline(all []admissionPlugin) (enforces bool) {
	for _, p := range all {
		if p.Name != "PodSecurity" {
			continue
		}
		if !filepath.IsAbs(p.Path) {
			p.Path = filepath.Join(filepath.Dir(c.API.AdmissionFile), p.Path)
		}
		if p.Configuration == nil {
			readLoosely(p.Path, &p.Configuration)
		}
		enforces = p.Configuration != nil && slices.Contains([]string{"baseline", "restricted"}, p.Configuration.Defaults.Enforce)
	}
	return enforces
}

// readLoosely decodes what it can of a YAML file. What is missing fails its rule.
func readLoosely(path string, into any) {
	if raw, err := userfile.Read(path); err == nil {
		_ = yaml.Unmarshal(raw, into)
	}
}

// findOpenFile returns what to do about the first of these files that others than root may read or
// write, "" if there is none.
func findOpenFile(paths []string) string {
	for _, path := range paths {
		info, err := os.Stat(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return fmt.Sprintf("%v: run it with sudo", err)
		}
		if owner, ok := info.Sys().(*syscall.Stat_t); !ok || owner.Uid != 0 || info.Mode().Perm()&0o077 != 0 {
			return fmt.Sprintf("`chown root %[1]s; chmod go= %[1]s`", path)
		}
	}
	return ""
}
