package config

import (
	"net/netip"
	"time"

	"skein.dev/skein/api/fencing"
	"skein.dev/skein/cloud"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/network"
)

// Config has the settings of one peer. Every field is a flag and,
// under the flag's name, a key of the YAML configuration file.
type Config struct {
	Name            string           // the peer's and its Node's name; the host name if empty
	DataDir         string           // what must survive: log, keys, images
	StateDir        string           // sockets and what need not survive a reboot
	Kubeconfig      string           // where the administrator's kubeconfig is written
	Addresses       []netip.Addr     // the addresses peers dial; found if empty
	foundAddresses  bool             // they were
	worker          bool             // it has no replica: its record says so
	behindNAT       bool             // likewise
	given           []string         // of FirstPeerOnly, what the configuration file names
	Seeds           []netip.AddrPort // where peers may be that are not found where they were
	DNSClients      []netip.Prefix   // machines outside of the cluster that may ask this one for its names
	Port            int              // the one port
	NodePort        int              // the node API's port
	GuardPort       int              // where the guard answers
	ClusterCIDRs    []netip.Prefix
	ServiceCIDRs    []netip.Prefix
	NodePorts       string // their range
	ClusterDomain   string
	Overlay         string        // when pods of different peers speak through a tunnel: package network
	FencingTime     time.Duration // how long pods that must not run twice outlive the contact with the mesh; 0: they are not ended
	VIP             string        // the virtual address of the API with which a new mesh begins
	TLSSANs         []string      // names and addresses that this peer adds to the setting tls-san
	Zone, Region    string
	Engine          Engine   // what runs pods here
	RuntimeEndpoint string   // an external CRI socket; the embedded containerd if empty
	DropInDir       string   // files with further runtime handlers of the embedded containerd; below DataDir if empty
	CNIConfDir      string   // where containerd finds the pods' network; below DataDir if empty
	CgroupParent    string   // all cgroups of this peer are made below it
	Scheduler       bool     // whether this peer may schedule
	SchedulerConfig string   // a KubeSchedulerConfiguration for a mesh that has none
	Dashboard       bool     // whether this peer serves /ui/
	Controllers     []string // which controllers run while this peer has their role, as kube-controller-manager reads it
	ControllerFlags []string // of kube-controller-manager, as "flag=value"
	ProvidersDir    string   // where the providers of node groups are; below DataDir if empty
	ManifestsDir    string   // whose files are applied to the cluster; none if empty
	EvictionHard    []string // as upstream's flag has them: "signal<amount"; upstream's own if empty
	ImageHigh       int      // percentage of the images' disk from which on unused ones go
	PodMaxPIDs      int64    // processes of one pod; 0: a share of what the machine can have, -1: any number
	SeccompDefault  bool     // the runtime's profile for containers that ask for none
	AccessLog       string   // file with a line for each request to an Ingress or a Gateway; empty: none
	VolumesDir      string   // where pods' volumes are; below DataDir if empty
	VolumeGroup     string   // of LVM, in which new volumes are made; they are files if empty
	LogLevel        string
	// AuthenticationConfig and AuthorizationConfig are upstream's files of the
	// API server, TokenWebhookConfig a kubeconfig; each peer has its own.
	AuthenticationConfig, AuthorizationConfig string
	TokenWebhookConfig, TokenWebhookVersion   string
	API                                       APIConfig
	History                                   HistoryConfig
	Logs                                      LogsConfig

	KubeletConfig, KubeletConfigDir    string // upstream's KubeletConfiguration, and its drop-ins
	CredentialConfig, CredentialBinDir string // upstream's CredentialProviderConfig, and where its programs are

	ProxyMode network.ProxyMode // what leads connections to Services to their pods
	Cloud     cloud.Provider

	ManageFirewall bool // let the cluster's traffic through the machine's firewall
	PodProbe       bool // check pods' traffic, and be not Ready if it fails
}

// DefaultConfig returns the settings of a peer that is given no flags.
func DefaultConfig() Config {
	return Config{
		DataDir:        "/var/lib/skein",
		StateDir:       datadir.DefaultStateDir,
		Kubeconfig:     "/etc/skein/kubeconfig.yaml",
		ManifestsDir:   "/etc/skein/manifests",
		Port:           6443,
		NodePort:       10250,
		GuardPort:      6444,
		ClusterCIDRs:   []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16")},
		ServiceCIDRs:   []netip.Prefix{netip.MustParsePrefix("10.96.0.0/16")},
		NodePorts:      datadir.DefaultNodePorts,
		ClusterDomain:  "cluster.local",
		Overlay:        string(network.OverlayAuto),
		FencingTime:    fencing.DefaultTime,
		Engine:         Containerd,
		ProxyMode:      network.ProxyAuto,
		CgroupParent:   "/skein",
		Scheduler:      true,
		Dashboard:      true,
		ManageFirewall: true,
		PodProbe:       true,
		Controllers:    []string{"*"},
		ImageHigh:      85,
		LogLevel:       "info",
		API:            defaultAPIConfig(),
		History:        defaultHistoryConfig(),
		Logs:           defaultLogsConfig(),

		TokenWebhookVersion: "v1beta1",
	}
}

// DefaultConfigFile is read where no other is named, and may be missing. Its keys
// are flags; what the command line says outranks it.
const DefaultConfigFile = "/etc/skein/config.yaml"

// IsBehindNAT reports whether the peer that [FindPeer] has found is not reached at its addresses.
func (c *Config) IsBehindNAT() bool { return c.behindNAT }

// IsWorker reports whether c was loaded from the data directory of a worker.
func IsWorker(c Config) bool { return c.worker }
