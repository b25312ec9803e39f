package config

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/pflag"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	"k8s.io/apiserver/pkg/server/options"
	cliflag "k8s.io/component-base/cli/flag"

	"skein.dev/skein/apiserver"
)

// APIConfig has the API server's settings, each under the name of upstream's flag.
type APIConfig struct {
	AdmissionFile       string                // AdmissionConfiguration
	EnablePlugins       []string              // admission plugins beside the default ones
	DisablePlugins      []string              // admission plugins that do not run
	EncryptionFile      string                // EncryptionConfiguration
	Audit               *options.AuditOptions // nothing is audited without a policy file
	MaxReads, MaxWrites int                   // worked on at the same time
	RequestTimeout      time.Duration
	ShutdownDelay       time.Duration // goes on, no longer ready, before it stops
	GoawayChance        float64
	HSTS                []string
	Profiling           bool // serves /debug/pprof
	// TLSMinVersion and TLSCipherSuites are upstream's names. They hold for the
	// API and the node API; peers speak TLS 1.3 among themselves.
	TLSMinVersion   string
	TLSCipherSuites []string
}

// listAuditFlags lists the audit flags of upstream's API server that a peer takes too.
func listAuditFlags() []string {
	return []string{
		"audit-policy-file", "audit-log-path", "audit-log-maxage", "audit-log-maxbackup", "audit-log-maxsize", "audit-log-format",
		"audit-log-compress", "audit-log-mode", "audit-log-truncate-enabled",
		"audit-webhook-config-file", "audit-webhook-mode", "audit-webhook-truncate-enabled",
	}
}

func defaultAPIConfig() APIConfig {
	return APIConfig{Audit: options.NewAuditOptions(), MaxReads: 400, MaxWrites: 200, RequestTimeout: time.Minute, Profiling: true, TLSMinVersion: "VersionTLS12"}
}

func (c *APIConfig) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&c.AdmissionFile, "admission-control-config-file", c.AdmissionFile, "file with the configuration of admission plugins (PodSecurity, ResourceQuota, EventRateLimit, webhooks)")
	fs.StringSliceVar(&c.EnablePlugins, "enable-admission-plugins", c.EnablePlugins,
		"admission plugins to enable in addition to the default ones: AlwaysPullImages, DenyServiceExternalIPs, EventRateLimit (set it on every peer)")
	fs.StringSliceVar(&c.DisablePlugins, "disable-admission-plugins", c.DisablePlugins, "default admission plugins to disable (set it on every peer)")
	fs.StringVar(&c.EncryptionFile, "encryption-provider-config", c.EncryptionFile,
		"EncryptionConfiguration file, identical on all peers (default: Secrets are encrypted with the cluster's own key)")
	fs.IntVar(&c.MaxReads, "max-requests-inflight", c.MaxReads, "maximum number of concurrent read requests")
	fs.IntVar(&c.MaxWrites, "max-mutating-requests-inflight", c.MaxWrites, "maximum number of concurrent write requests")
	fs.DurationVar(&c.RequestTimeout, "request-timeout", c.RequestTimeout, "timeout for requests other than watches and streams")
	fs.DurationVar(&c.ShutdownDelay, "shutdown-delay-duration", c.ShutdownDelay, "how long the API keeps serving at shutdown while it reports not ready")
	fs.Float64Var(&c.GoawayChance, "goaway-chance", c.GoawayChance, "fraction of requests, up to 0.02, whose client is told to reconnect")
	fs.StringSliceVar(&c.HSTS, "strict-transport-security-directives", c.HSTS, "directives for the Strict-Transport-Security header")
	fs.BoolVar(&c.Profiling, "profiling", c.Profiling, "serve profiles under /debug/pprof/ to authorized users")
	fs.StringVar(&c.TLSMinVersion, "tls-min-version", c.TLSMinVersion, "minimum TLS version for the API and the node API: VersionTLS12 or VersionTLS13")
	fs.StringSliceVar(&c.TLSCipherSuites, "tls-cipher-suites", c.TLSCipherSuites, "TLS 1.2 cipher suites for the API and the node API, by their Go names (default: Go's)")
	if c.Audit == nil {
		c.Audit = options.NewAuditOptions()
	}
	all := pflag.NewFlagSet("audit", pflag.ContinueOnError)
	c.Audit.AddFlags(all)
	for _, name := range listAuditFlags() {
		fs.AddFlag(all.Lookup(name))
	}
}

// checkFlags checks the settings. Files are found by their absolute paths from
// now on: the daemon may be started again from elsewhere.
func (c *APIConfig) checkFlags() error {
	if err := c.checkTLS(); err != nil {
		return err
	}
	files := []*string{&c.AdmissionFile, &c.EncryptionFile}
	if c.Audit != nil {
		if err := utilerrors.NewAggregate(c.Audit.Validate()); err != nil {
			return err
		}
		files = append(files, &c.Audit.PolicyFile, &c.Audit.WebhookOptions.ConfigFile)
		if c.Audit.LogOptions.Path != "-" {
			files = append(files, &c.Audit.LogOptions.Path)
		}
		if c.Audit.PolicyFile == "" && (c.Audit.LogOptions.Path != "" || c.Audit.WebhookOptions.ConfigFile != "") {
			return errors.New("audit-log-path and audit-webhook-config-file need audit-policy-file, which selects what is audited")
		}
	}
	for _, f := range files {
		if *f == "" {
			continue
		}
		abs, err := filepath.Abs(*f)
		if err != nil {
			return fmt.Errorf("resolve %s: %w", *f, err)
		}
		*f = abs
	}
	switch {
	case c.MaxReads < 0 || c.MaxWrites < 0:
		return errors.New("max-requests-inflight and max-mutating-requests-inflight must not be negative")
	case c.GoawayChance < 0 || c.GoawayChance > 0.02:
		return fmt.Errorf("goaway-chance %g: must be between 0 and 0.02", c.GoawayChance)
	case c.RequestTimeout < 0 || c.ShutdownDelay < 0:
		return errors.New("request-timeout and shutdown-delay-duration must not be negative")
	}
	return nil
}

// http2Suite is the cipher suite that HTTP/2 requires with TLS 1.2, for the elliptic
// curve keys of the mesh's servers.
const http2Suite = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"

func (c *APIConfig) checkTLS() error {
	if c.TLSMinVersion != "VersionTLS12" && c.TLSMinVersion != "VersionTLS13" {
		return fmt.Errorf("tls-min-version %q: must be VersionTLS12 or VersionTLS13", c.TLSMinVersion)
	}
	if _, err := cliflag.TLSCipherSuites(c.TLSCipherSuites); err != nil {
		return fmt.Errorf("tls-cipher-suites: %w", err)
	}
	if len(c.TLSCipherSuites) > 0 && c.TLSMinVersion == "VersionTLS12" && !slices.Contains(c.TLSCipherSuites, http2Suite) {
		return fmt.Errorf("tls-cipher-suites: %s is missing, which HTTP/2 needs", http2Suite)
	}
	return nil
}

// NewServerTLS returns the TLS versions and cipher suites for the peer's servers. The flags have been checked.
func NewServerTLS(c APIConfig) *tls.Config {
	oldest, _ := cliflag.TLSVersion(c.TLSMinVersion)
	suites, _ := cliflag.TLSCipherSuites(c.TLSCipherSuites)
	return &tls.Config{MinVersion: oldest, CipherSuites: suites}
}

// CheckFiles says what is wrong with the files that the kubelet, the scheduler and the API server
// are given, before anything is made or started. Its error joins one for each.
func (c *Config) CheckFiles(ctx context.Context) error {
	_, err := ReadSchedulerFile(*c)
	return errors.Join(c.checkKubeletFiles(), err, c.describeAPIFiles().CheckFiles(ctx))
}

// describeAPIFiles is the part of the API server's configuration that names files.
func (c *Config) describeAPIFiles() *apiserver.Config {
	return &apiserver.Config{
		AuthenticationFile: c.AuthenticationConfig, AuthorizationFile: c.AuthorizationConfig,
		TokenWebhook:  apiserver.TokenWebhook{File: c.TokenWebhookConfig, Version: c.TokenWebhookVersion},
		EnablePlugins: c.API.EnablePlugins, DisablePlugins: c.API.DisablePlugins,
		AdmissionFile: c.API.AdmissionFile, EncryptionFile: c.API.EncryptionFile, Audit: c.API.Audit,
	}
}
