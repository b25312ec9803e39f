package apiserver

import (
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/server/options"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
	"skein.dev/skein/api/trust"
	"skein.dev/skein/apiserver/access"
	"skein.dev/skein/apiserver/custommetrics"
	"skein.dev/skein/apiserver/fairness"
	"skein.dev/skein/apiserver/plugins"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/sealing"
	"skein.dev/skein/apiserver/services"
	"skein.dev/skein/apiserver/systemobjects"
)

// Config configures a [Server]. Fields without a default are mandatory.
type Config struct {
	Peer  member.Name
	Store store.Store
	Kinds []registry.Kind

	// Listener yields the connections of API clients before their TLS
	// handshake. Nil: only in-process clients are served.
	Listener net.Listener
	// TLS has the serving certificate (Certificates or GetCertificate); the
	// server adds protocols and client authentication.
	TLS *tls.Config
	// ClientCA signs the certificates of users and components, and is published in
	// the ConfigMap kube-system/extension-apiserver-authentication; nil: nobody is
	// authenticated by a certificate.
	ClientCA *trust.Bundle
	// CheckDisk fails while the store cannot write to its disk; it is a check of /readyz. May be nil.
	CheckDisk func() error
	// MeasureStore returns the bytes that count against the store's quota, and the quota, 0 for
	// none. It is called for most writes. Nil: there is no quota.
	MeasureStore func() (used, quota int64)
	// CheckClock fails while the machine's clock is wrong; likewise.
	CheckClock func() error
	// IsRevoked tells client certificates that are no longer good though their dates are;
	// nil: all are good.
	IsRevoked func(*x509.Certificate) bool
	// UntilRevoked returns a channel that is closed when IsRevoked begins to be true of a
	// certificate, or nil if that will not be; may be nil itself.
	UntilRevoked func(*x509.Certificate) <-chan struct{}
	// FrontProxy is the identity of this server towards aggregated API servers.
	// Clients with a certificate of its authority may ask for other users here.
	FrontProxy FrontProxy

	// ServiceAccountKey signs and verifies service account tokens (ES256)
	// until it is replaced at tokenkey.Path; nil: none are issued nor accepted.
	ServiceAccountKey *ecdsa.PrivateKey
	// Issuer is the tokens' issuer; empty means https://kubernetes.default.svc.
	Issuer string

	// AuthenticationFile is an AuthenticationConfiguration
	// (apiserver.config.k8s.io): other issuers of tokens, and where anonymous
	// requests are allowed. AuthorizationFile is an AuthorizationConfiguration:
	// the authorizers in their order, Node and RBAC among them. Both are read
	// again when they change; empty: this cluster's own tokens and certificates,
	// and Node and RBAC.
	AuthenticationFile, AuthorizationFile string
	// TokenWebhook is asked about tokens that no other authenticator knows.
	TokenWebhook TokenWebhook

	// Sealing keys open what they sealed; the first one seals. Empty: secrets
	// are stored in plain, which only tests want.
	Sealing []SealingKey

	// SealedKeys are keys of the store whose values others encrypt by [Server.Sealer].
	SealedKeys []string

	// EncryptionFile holds an EncryptionConfiguration, which is followed. It
	// must say the same on all peers before its first providers encrypt.
	// Empty: only secrets are sealed, by the keys above.
	EncryptionFile string

	// ServiceCIDRs are the ranges of cluster addresses, at most one an IP
	// family, the primary family first. Empty means 10.96.0.0/16.
	ServiceCIDRs []netip.Prefix
	// PodCIDRs are the cluster's ranges for pods. No pool of addresses may have any of them.
	PodCIDRs []netip.Prefix
	// NodePorts is the range of node ports; zero means 30000-32767.
	NodePorts PortRange

	// Handlers are further paths that the server serves.
	Handlers []Handler
	// WrapListener returns what serves the clients of Listener, given the whole API; nil: the API does.
	WrapListener func(api http.Handler) http.Handler

	// AdmissionFile holds an AdmissionConfiguration for plugins that can be
	// configured; empty: none is.
	AdmissionFile string

	// EnablePlugins run beside the admission plugins that run by default,
	// DisablePlugins do not run; by upstream's names.
	EnablePlugins, DisablePlugins []string
	// CheckSchedulerConfig refuses a text for the scheduler's ConfigMap; nil: that is one like any other.
	CheckSchedulerConfig func(text string) error

	// Audit says what is audited, and where events go; nil: nothing is.
	Audit *options.AuditOptions
	// AuditCopy also gets what is audited, a line of JSON a write, without the bodies of requests
	// and responses. It must not block; may be nil.
	AuditCopy io.Writer

	// MaxReads and MaxWrites are how many requests are worked on at the same
	// time; together they are what priority and fairness shares out. Zero
	// means upstream's 400 and 200.
	MaxReads, MaxWrites int

	// RequestTimeout bounds requests that are not watches or streams; zero
	// means a minute.
	RequestTimeout time.Duration
	// ShutdownDelay is how long the server goes on, no longer ready, before
	// it stops.
	ShutdownDelay time.Duration
	// GoawayChance is the share of HTTP/2 requests whose client is told to
	// connect anew, so that clients spread over the peers; zero: none.
	GoawayChance float64
	// HSTS are the directives of Strict-Transport-Security; empty: no header.
	HSTS []string

	// Profiling serves /debug/pprof and /debug/flags/v, as upstream does. Users need
	// the right to these paths.
	Profiling bool

	// QueryMetrics answers for custom and external metrics; nil: monitoring is off.
	QueryMetrics custommetrics.Querier

	// Kubelet says how node APIs are reached.
	Kubelet Kubelet

	// Endpoints returns where the API servers of all live peers are reached,
	// for the Service default/kubernetes; nil: it gets no endpoints.
	Endpoints func() []netip.AddrPort
	// EndpointsChanged returns a channel that is closed at the next change
	// of Endpoints; nil: they are looked at once a minute.
	EndpointsChanged func() <-chan struct{}

	// DNS is the cluster DNS, which gets the Service kube-system/kube-dns;
	// without an address it gets none.
	DNS DNS

	// MetricsServices are the Services by which monitoring finds components.
	MetricsServices []MetricsService
	// Metrics are served at /metrics beside the API server's own; may be nil.
	Metrics prometheus.Collector

	// Members tells which nodes are peers and live: their heartbeats and Leases
	// are shown as renewed whenever they are read, and nobody writes them. Nil:
	// all are shown as stored.
	Members member.View

	// Known is called for each authenticated request with the client's address
	// and user, so that its connection is kept while the number of others is
	// limited; may be nil.
	Known func(remoteAddr string, u user.Info)

	// Log may be nil.
	Log *slog.Logger
}

// FrontProxy is the identity under which requests are passed on to other API
// servers, with the user's name in headers. They know it by CA, which is
// published in the same ConfigMap.
type FrontProxy struct {
	CertFile, KeyFile string // may be one file; read again when it changes
	CA                *trust.Bundle
}

// SealingKey is one AES-256 key.
type SealingKey = sealing.Key

// What is given out as node ports by default, both included.
const (
	FirstNodePort = 30000
	LastNodePort  = 32767
)

// PortRange is first to last, both included.
type PortRange = services.PortRange

// TokenWebhook is a server that knows users by tokens.
type TokenWebhook = access.TokenWebhook

// Handler serves what begins with Path.
type Handler struct {
	Path    string
	Handler http.Handler
	// Open handlers get requests before authentication. The others are
	// authorized as non-resource URLs.
	Open bool
	// Authorizes says that the handler itself decides what the request's user, who may be anonymous,
	// may do. Its path may then be one that would name a resource.
	Authorizes bool
	// Unbounded requests may take longer than RequestTimeout: they carry much.
	Unbounded bool
}

// Kubelet says how the node API is reached.
type Kubelet struct {
	// TLS has the client certificate; nil: logs, exec and the like answer 503.
	TLS *tls.Config
	// CA signs the certificates of kubelets; nil: the authorities in TLS do.
	CA *trust.Bundle
	// Port is the node API's port; 0 means the one in the Node's status, else
	// 10250.
	Port int32
}

func (c *Config) pluginChoice() plugins.Choice {
	return plugins.Choice{File: c.AdmissionFile, Enable: c.EnablePlugins, Disable: c.DisablePlugins}
}

// DNS is the cluster's name server, which each peer is for its own pods.
type DNS = systemobjects.DNS

// MetricsService is where monitoring finds the metrics of a component.
type MetricsService = systemobjects.MetricsService

// DNSMetricsPort is the port of the name server's metrics on each machine.
const DNSMetricsPort = systemobjects.DNSMetricsPort

const defaultIssuer = "https://kubernetes.default.svc"

func (c *Config) validateAndDefault() error {
	switch {
	case c.Store == nil:
		return errors.New("apiserver: Store is missing")
	case len(c.Kinds) == 0:
		return errors.New("apiserver: Kinds are missing")
	case c.Listener != nil && c.TLS == nil:
		return errors.New("apiserver: a Listener needs TLS")
	}
	if c.RequestTimeout == 0 {
		c.RequestTimeout = time.Minute
	}
	if c.MaxReads == 0 {
		c.MaxReads = fairness.DefaultReads
	}
	if c.MaxWrites == 0 {
		c.MaxWrites = fairness.DefaultWrites
	}
	if c.Issuer == "" {
		c.Issuer = defaultIssuer
	}
	if len(c.ServiceCIDRs) == 0 {
		c.ServiceCIDRs = []netip.Prefix{netip.MustParsePrefix("10.96.0.0/16")}
	}
	if c.NodePorts == (PortRange{}) {
		c.NodePorts = PortRange{First: FirstNodePort, Last: LastNodePort}
	}
	if c.Known == nil {
		c.Known = func(string, user.Info) {}
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return nil
}
