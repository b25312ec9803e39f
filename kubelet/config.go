// Package kubelet runs the pods that are bound to this node, on any runtime
// that implements CRI v1, and reports their status to the API.
//
// Its invariant: a kubelet that starts takes over the running containers. It
// deletes only what it has made itself, and pods that the API does not have
// only once the replica is verified.
package kubelet

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/kubelet/configfile"
	"skein.dev/skein/kubelet/credentials"
	"skein.dev/skein/kubelet/images"
	"skein.dev/skein/network/lb"
)

// Config of a [Kubelet]. Fields without a default are required.
type Config struct {
	// Kit's client acts as system:node:<NodeName>; its informers give pods,
	// services, nodes, config maps and secrets.
	Kit component.Kit
	// Standalone is for a kubelet without a replica of the store beside it. Its
	// informers come from [Informers], and it watches only the config maps and
	// secrets that its pods refer to.
	Standalone bool
	// NodeName defaults to Kit.Peer.
	NodeName string
	// NodeIPs are the node's addresses, the one of the primary IP family first.
	NodeIPs []netip.Addr
	// CRIEndpoint is the path of the runtime's unix socket.
	CRIEndpoint string
	// RootDir holds the pods' directories; /var/lib/skein/kubelet.
	RootDir string
	// LogDir holds the containers' logs; /var/log/pods.
	LogDir string
	// KeepLogs is called before log files of a pod are removed, and returns when they may be; may be nil.
	KeepLogs func(context.Context, *corev1.Pod)
	// RelieveDisk frees what the machine only keeps while it has room. It is called before a pod is
	// evicted for disk space; may be nil.
	RelieveDisk func(context.Context)
	// LogLinksDir gets a link to the log of each container, by whose name log
	// shippers tell pod, namespace and container; "" for none.
	LogLinksDir string
	// CgroupRoot is the parent cgroup of all pods; "/". Peers that share a
	// machine have one each.
	CgroupRoot string
	// VitalCgroups are those of the processes without which the machine is lost to its cluster.
	// They are siblings of the pods' cgroup, and get CPU and disk before it.
	VitalCgroups []string
	// ClusterDNS are the name servers of pods. If it is empty, pods get the
	// node's own resolv.conf.
	ClusterDNS []netip.Addr
	// ClusterDomain is cluster.local by default.
	ClusterDomain string
	// PodCIDRs go into the Node's spec when it is registered.
	PodCIDRs []netip.Prefix
	// Listen is the node API's address, ":10250" by default. "-" for none.
	Listen string
	// TLS serves the node API. Required unless Listen is "-".
	TLS *tls.Config
	// Authorize decides about each request to the node API; nil refuses all.
	Authorize func(r *http.Request) error
	// Limit bounds the connections that the node API accepts; nil means no
	// bound.
	Limit func(net.Listener) net.Listener
	// ImportImages loads the images of a tar into the runtime, for requests to
	// the node API; nil if the runtime cannot.
	ImportImages func(context.Context, io.Reader) ([]string, error)
	// TakeImage gets an image that was imported on another machine, likewise.
	TakeImage func(ctx context.Context, name string) error
	// History serves the paths of the node API below history.Path; may be nil.
	History http.Handler
	// ImagePeers are asked for images before a registry is; nil for none.
	ImagePeers images.Peers
	// CredentialProviders are run for logins to registries.
	CredentialProviders []credentials.Plugin
	// Metrics are served by the node API beside the kubelet's own.
	Metrics []prometheus.Collector
	// Settings are the fields of KubeletConfiguration that package configfile calls
	// honoured, as it has checked them. The others are only shown at /configz.
	Settings configfile.Settings
	// PrepareStaticPod gives a static pod the API's defaults, and returns why the API would
	// refuse it; may be nil.
	PrepareStaticPod func(*corev1.Pod) error
	// Version is the kubeletVersion that the Node shows.
	Version string
	// Labels are set when the Node is registered, and again when they have been
	// removed.
	Labels map[string]string
	// InCloud leaves the Node's initialization, addresses and topology to a cloud's controller, as
	// upstream's --cloud-provider=external does.
	InCloud bool
	// HostPorts receives the host ports of running pods; nil if the network
	// plugin opens them.
	HostPorts *lb.Feed
	// Isolate returns once the network policies hold for a pod, whose status has its
	// addresses; nil if somebody else enforces them.
	Isolate func(ctx context.Context, pod *corev1.Pod) error
	// NotReady returns why the Node, given as the API has it, must not be Ready although the runtime
	// works, or nil. It must not block. It is asked again whenever the Node changes, and may be nil.
	NotReady func(*corev1.Node) error
	// AllowStart returns when a container of the pod may start here, and fails while it may
	// not: the pod must not run twice, and may run elsewhere. Nil: all may start at once.
	AllowStart func(context.Context, *corev1.Pod) error
	// RuntimeHangs is called when the runtime has answered no check for minutes; nil if nobody
	// can replace it.
	RuntimeHangs func(context.Context)
	// Relist is the period of full comparisons with the runtime; 30 s by
	// default.
	Relist time.Duration
}

// DefaultClusterDomain is the default of Config.ClusterDomain.
const DefaultClusterDomain = "cluster.local"

// validateAndDefault checks the required fields and sets the defaults of the
// others.
func (c *Config) validateAndDefault() error {
	if c.NodeName == "" {
		c.NodeName = string(c.Kit.Peer)
	}
	switch {
	case c.Kit.Client == nil || c.Kit.Informers == nil || c.Kit.Recorder == nil:
		return errors.New("kubelet: kit needs client, informers and recorder")
	case c.NodeName == "":
		return errors.New("kubelet: node name is required")
	case len(c.NodeIPs) == 0:
		return errors.New("kubelet: at least one node address is required")
	case c.CRIEndpoint == "":
		return errors.New("kubelet: runtime endpoint is required")
	}
	setDefault(&c.RootDir, "/var/lib/skein/kubelet")
	setDefault(&c.LogDir, "/var/log/pods")
	setDefault(&c.CgroupRoot, "/")
	setDefault(&c.ClusterDomain, DefaultClusterDomain)
	setDefault(&c.Listen, ":10250")
	if c.Listen != "-" && c.TLS == nil {
		return errors.New("kubelet: the node API needs a TLS configuration")
	}
	c.Settings = *c.Settings.DeepCopy()
	configfile.SetDefaults(&c.Settings)
	if c.Relist == 0 {
		c.Relist = 30 * time.Second
	}
	if c.Kit.Log == nil {
		c.Kit.Log = slog.New(slog.DiscardHandler)
	}
	if c.Kit.ReplicaVerified == nil {
		c.Kit.ReplicaVerified = func() bool { return true }
	}
	return nil
}

func setDefault(s *string, value string) {
	if *s == "" {
		*s = value
	}
}

func (c *Config) podsDir() string { return filepath.Join(c.RootDir, "pods") }

func (c *Config) hostIPs() []string {
	out := make([]string, len(c.NodeIPs))
	for i, ip := range c.NodeIPs {
		out[i] = ip.String()
	}
	return out
}
