package daemon

import (
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/util/validation"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/api/fencing"
	"skein.dev/skein/cloud"
	"skein.dev/skein/internal/host/cloudinit"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/flagfile"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/kubelet/pressure"
	"skein.dev/skein/link"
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

// AddFlags binds c's fields to flags, its present values being the defaults.
// Each is in the group under whose title help lists it.
func (c *Config) AddFlags(fs *pflag.FlagSet) {
	flagfile.AddGroup(fs, "This machine", c.addMachineFlags)
	flagfile.AddGroup(fs, "Addresses and ports", c.addAddressAndPortFlags)
	flagfile.AddGroup(fs, "Cluster, first peer only", c.addClusterFlags)
	flagfile.AddGroup(fs, "Pods on this machine", c.addPodFlags)
	flagfile.AddGroup(fs, "Metrics and logs", c.History.addFlags)
	flagfile.AddGroup(fs, "Metrics and logs", c.Logs.addFlags)
	flagfile.AddGroup(fs, "API server", c.addAPIFlags)
}

func (c *Config) addMachineFlags(fs *pflag.FlagSet) {
	fs.StringVar(&c.Name, "name", c.Name, "name of this peer and its Node (default: the host name up to its first dot, in lower case)")
	fs.StringVar(&c.Zone, "zone", c.Zone, "failure domain of this machine; also its Node's label topology.kubernetes.io/zone (default: the cloud's, if cloud-init knows it)")
	fs.StringVar(&c.Region, "region", c.Region, "region of this machine, for its Node's label topology.kubernetes.io/region")
	fs.StringVar(&c.DataDir, "data-dir", c.DataDir, "directory for the log, keys and images")
	fs.StringVar(&c.StateDir, "state-dir", c.StateDir, "directory for sockets and other state that a reboot may clear")
	fs.StringVar(&c.Kubeconfig, "kubeconfig-out", c.Kubeconfig, "where the administrator's kubeconfig is written")
	fs.BoolVar(&c.Scheduler, "scheduler", c.Scheduler, "whether this peer may be the one that schedules")
	fs.StringVar(&c.SchedulerConfig, "scheduler-config", c.SchedulerConfig, "KubeSchedulerConfiguration file; it becomes the ConfigMap kube-system/skein-scheduler, which all peers follow, unless the mesh has that already")
	fs.StringSliceVar(&c.Controllers, "controllers", c.Controllers, `controllers to run: "*" all that are on by default, "name" this one, "-name" not this one`)
	fs.StringSliceVar(&c.ControllerFlags, "controller-options", c.ControllerFlags, `flags of kube-controller-manager, such as "terminated-pod-gc-threshold=100" (give it to every peer)`)
	fs.StringVar(&c.ProvidersDir, "providers-dir", c.ProvidersDir, "directory of what makes and deletes the machines of node groups (default: providers in the data directory)")
	fs.StringVar(&c.ManifestsDir, "manifests-dir", c.ManifestsDir, "directory whose YAML and JSON files a full peer applies to the cluster, and keeps applied")
	fs.StringVar(&c.Cloud.Name, "cloud-provider", c.Cloud.Name, "external for a cloud-controller-manager of your own, unix:///PATH for a provider's program, or the name of one that is compiled in (give it to every machine)")
	fs.StringVar(&c.Cloud.ConfigFile, "cloud-config", c.Cloud.ConfigFile, "configuration file of a provider that is compiled in")
	fs.StringVar(&c.CgroupParent, "cgroup-parent", c.CgroupParent, "cgroup below which this peer makes its own")
	fs.StringVar(&c.LogLevel, "log-level", c.LogLevel, "debug, info, warn or error")
}

func (c *Config) addAddressAndPortFlags(fs *pflag.FlagSet) {
	fs.Var(flagfile.NewList(&c.Addresses, netip.ParseAddr, "ip"), "address", "IP addresses by which peers reach this one, the preferred first (default: found)")
	fs.Var(flagfile.NewList(&c.Seeds, parseSeed, "ip"), "peer", "addresses (IP or IP:port) to look for peers at that are not where they were; on one local network they find each other without")
	fs.Var(flagfile.NewList(&c.DNSClients, netip.ParsePrefix, "cidr"), "dns-clients", "networks whose machines may ask port 53 of this one for the cluster's names, and for no others (default: none)")
	fs.StringSliceVar(&c.TLSSANs, "tls-san", c.TLSSANs, "further DNS names and IP addresses for the API's certificate (subject alternative names); a full peer adds them to the setting tls-san, which all peers follow")
	fs.IntVar(&c.Port, "port", c.Port, "the one port for API, peers and gossip (TCP and UDP)")
	fs.IntVar(&c.NodePort, "node-port", c.NodePort, "port of the node API")
	fs.IntVar(&c.GuardPort, "guard-port", c.GuardPort, "port on which the guard answers that this machine lives")
}

func (c *Config) addClusterFlags(fs *pflag.FlagSet) {
	fs.Var(flagfile.NewList(&c.ClusterCIDRs, netip.ParsePrefix, "cidr"), "cluster-cidr", "ranges pods get their addresses from (first peer only)")
	fs.Var(flagfile.NewList(&c.ServiceCIDRs, netip.ParsePrefix, "cidr"), "service-cidr", "ranges services get their addresses from (first peer only)")
	fs.StringVar(&c.NodePorts, "service-node-port-range", c.NodePorts, "ports that services of type NodePort get (first peer only)")
	fs.StringVar(&c.ClusterDomain, "cluster-domain", c.ClusterDomain, "domain of the cluster DNS (first peer only)")
	fs.StringVar(&c.Overlay, "overlay", c.Overlay, "tunnel between the pods of two peers: VXLAN where they are not reached directly (auto), always or never; wireguard encrypts all (first peer only)")
	fs.StringVar(&c.VIP, "vip", c.VIP, "free address of the machines' network at which one peer at a time serves the API; later: skein setting change vip (first peer only)")
	fs.DurationVar(&c.FencingTime, "fencing-time", c.FencingTime, "how long a StatefulSet's pod runs on without contact to the mesh, before it is ended and runs elsewhere; 0: until somebody says that its machine is off (first peer only)")
}

func (c *Config) addPodFlags(fs *pflag.FlagSet) {
	fs.StringVar((*string)(&c.Engine), "engine", string(c.Engine), "what runs pods on this peer: containerd, or none for an API server without a Node")
	fs.StringVar(&c.RuntimeEndpoint, "runtime-endpoint", c.RuntimeEndpoint, "CRI socket of an engine of your own (default: the embedded containerd)")
	fs.StringVar(&c.DropInDir, "runtime-config-dir", c.DropInDir, "directory of containerd's drop-in files with handlers for RuntimeClasses, such as gVisor, Kata or nvidia (default: containerd.d in the data directory)")
	fs.StringVar(&c.CNIConfDir, "cni-conf-dir", c.CNIConfDir, "directory of network configurations; another network's there connects the pods in place of Skein's (default: cni/net.d in the data directory, /etc/cni/net.d with --runtime-endpoint)")
	fs.StringVar((*string)(&c.ProxyMode), "proxy-mode", string(c.ProxyMode), "what leads connections to Services to their pods: nftables, ipvs, or userspace (the daemon itself, without NetworkPolicies); auto is ipvs for cluster addresses where the kernel has it, else nftables, else userspace")
	fs.BoolVar(&c.ManageFirewall, "manage-firewall", c.ManageFirewall, "let pods, Services and the cluster's members through this machine's firewall (ufw, firewalld, iptables, nftables); false leaves that to you")
	fs.BoolVar(&c.PodProbe, "pod-probe", c.PodProbe, "check that pods reach the cluster DNS, Services and other machines; a machine that fails is not Ready")
	fs.StringVar(&c.KubeletConfig, "kubelet-config", c.KubeletConfig, "KubeletConfiguration file; flags outrank it, and what is not honoured is named at the start")
	fs.StringVar(&c.KubeletConfigDir, "kubelet-config-dir", c.KubeletConfigDir, "directory of drop-ins (*.conf) that are merged into it in the order of their names")
	fs.StringVar(&c.CredentialConfig, "image-credential-provider-config", c.CredentialConfig, "CredentialProviderConfig file, or a directory of them: programs that are asked for logins to registries")
	fs.StringVar(&c.CredentialBinDir, "image-credential-provider-bin-dir", c.CredentialBinDir, "directory of these programs")
	fs.StringSliceVar(&c.EvictionHard, "eviction-hard", c.EvictionHard, `thresholds below which pods are evicted, such as "imagefs.available<15%" (default: the kubelet's)`)
	fs.IntVar(&c.ImageHigh, "image-gc-high-threshold", c.ImageHigh, "percentage of the images' disk in use from which on unused images are removed; 100 keeps them all")
	fs.Int64Var(&c.PodMaxPIDs, "pod-max-pids", c.PodMaxPIDs, "processes and threads that one pod may have; 0 is a quarter of what the machine can, -1 any number")
	fs.StringVar(&c.AccessLog, "access-log", c.AccessLog, "file that gets a line of JSON for each request to an Ingress or a Gateway; rotated at 100 MiB (default: none)")
	fs.StringVar(&c.VolumesDir, "volumes-dir", c.VolumesDir, "directory for pods' volumes, for example on a disk of their own (default: volumes in the data directory)")
	fs.StringVar(&c.VolumeGroup, "volume-group", c.VolumeGroup, "LVM volume group in which pods' new volumes are made (default: they are files)")
	fs.BoolVar(&c.SeccompDefault, "seccomp-default", c.SeccompDefault, "confine containers that ask for no seccomp profile by the runtime's own")
}

func (c *Config) addAPIFlags(fs *pflag.FlagSet) {
	fs.StringVar(&c.AuthenticationConfig, "authentication-config", c.AuthenticationConfig, "AuthenticationConfiguration file: token issuers (OIDC) and anonymous access; read again when it changes (give it to every peer)")
	fs.StringVar(&c.AuthorizationConfig, "authorization-config", c.AuthorizationConfig, "AuthorizationConfiguration file: the authorizers, Node and RBAC among them; read again when it changes (give it to every peer)")
	fs.StringVar(&c.TokenWebhookConfig, "authentication-token-webhook-config-file", c.TokenWebhookConfig, "kubeconfig of a server that is asked about unknown tokens (give it to every peer)")
	fs.StringVar(&c.TokenWebhookVersion, "authentication-token-webhook-version", c.TokenWebhookVersion, "API version of the TokenReview that server takes")
	fs.BoolVar(&c.Dashboard, "dashboard", c.Dashboard, "serve the dashboard at /ui/ of the API's port")
	c.API.addFlags(fs)
}

// FirstPeerOnly are the flags that say what all peers of a cluster share: they
// count when it is made.
func FirstPeerOnly() []string {
	return []string{"cluster-cidr", "service-cidr", "service-node-port-range", "cluster-domain", "overlay", "fencing-time", "vip"}
}

// NoteShared remembers which of FirstPeerOnly were given: a joiner whose
// configuration file says otherwise than the mesh is refused.
func (c *Config) NoteShared(flags *pflag.FlagSet) {
	c.given = slices.DeleteFunc(FirstPeerOnly(), func(name string) bool { return !flags.Changed(name) })
}

// DefaultConfigFile is read where no other is named, and may be missing. Its keys
// are flags; what the command line says outranks it.
const DefaultConfigFile = "/etc/skein/config.yaml"

// parseSeed reads an address whose port may be left out.
func parseSeed(text string) (netip.AddrPort, error) {
	if a, err := netip.ParseAddr(text); err == nil {
		return netip.AddrPortFrom(a, link.DefaultPort), nil
	}
	at, err := netip.ParseAddrPort(text)
	if err != nil {
		return at, fmt.Errorf("peer %q: want an IP address, or one with a port", text)
	}
	return at, nil
}

// Complete fills what was left empty from the machine and checks the rest.
func (c *Config) Complete() error {
	if err := c.completeName(); err != nil {
		return err
	}
	for _, dir := range []*string{&c.DataDir, &c.StateDir, &c.Kubeconfig, &c.CNIConfDir, &c.DropInDir, &c.ProvidersDir, &c.ManifestsDir, &c.Cloud.ConfigFile, &c.SchedulerConfig, &c.VolumesDir, &c.AccessLog, &c.AuthenticationConfig, &c.AuthorizationConfig, &c.TokenWebhookConfig, &c.KubeletConfig, &c.KubeletConfigDir, &c.CredentialConfig, &c.CredentialBinDir} {
		if *dir == "" {
			continue // filepath.Abs would make it the working directory
		}
		abs, err := filepath.Abs(*dir)
		if err != nil {
			return fmt.Errorf("resolve %s: %w", *dir, err)
		}
		*dir = abs
	}
	if err := checkAccessLog(c.AccessLog); err != nil {
		return err
	}
	if len(c.Addresses) == 0 {
		addrs, err := hostaddr.Find()
		if err != nil {
			return err
		}
		c.Addresses, c.foundAddresses = addrs, true
	}
	if c.Zone == "" && c.Region == "" {
		m := cloudinit.Read(cloudinit.DataPath)
		c.Zone, c.Region = m.Zone, m.Region
	}
	for flag, port := range map[string]int{"port": c.Port, "node-port": c.NodePort, "guard-port": c.GuardPort} {
		if port < 1 || port > 65535 {
			return fmt.Errorf("%s %d: must be between 1 and 65535", flag, port)
		}
	}
	if _, err := c.parseEvictionHard(); err != nil {
		return err
	}
	if c.ImageHigh < 1 || c.ImageHigh > 100 {
		return fmt.Errorf("image-gc-high-threshold %d: must be between 1 and 100", c.ImageHigh)
	}
	if c.FencingTime != 0 && c.FencingTime < fencing.MinTime {
		return fmt.Errorf("fencing-time %v: must be 0 or at least %v, in which the mesh finds a new leader", c.FencingTime, fencing.MinTime)
	}
	if c.PodMaxPIDs < -1 {
		return fmt.Errorf("pod-max-pids %d: must be a number of processes, 0 or -1", c.PodMaxPIDs)
	}
	if _, err := parts.ParseLevel(c.LogLevel); err != nil {
		return err
	}
	if err := c.API.checkFlags(); err != nil {
		return err
	}
	if err := c.History.checkFlags(); err != nil {
		return err
	}
	if err := c.Logs.completeFlags(c.History.Logging); err != nil {
		return err
	}
	if err := c.checkNodePorts(); err != nil {
		return err
	}
	if err := c.completeSANs(); err != nil {
		return err
	}
	if err := c.checkParts(); err != nil {
		return err
	}
	return c.checkNetwork()
}

// checkNetwork checks where the machine is and how its pods are reached.
func (c *Config) checkNetwork() error {
	for flag, value := range map[string]string{"zone": c.Zone, "region": c.Region} {
		if errs := validation.IsValidLabelValue(value); len(errs) > 0 {
			return fmt.Errorf("%s %q: %s", flag, value, errs[0])
		}
	}
	if _, err := network.ParseOverlay(c.Overlay); err != nil {
		return err
	}
	if err := c.ProxyMode.Validate(); err != nil {
		return err
	}
	if len(c.ClusterCIDRs) == 0 || len(c.ServiceCIDRs) == 0 {
		return errors.New("cluster-cidr and service-cidr must each name a range")
	}
	for _, cluster := range c.ClusterCIDRs {
		for _, service := range c.ServiceCIDRs {
			if cluster.Overlaps(service) {
				return fmt.Errorf("cluster-cidr %s overlaps service-cidr %s", cluster, service)
			}
		}
	}
	return nil
}

// parseEvictionHard are the thresholds as the kubelet takes them, nil for its own.
func (c *Config) parseEvictionHard() (map[string]string, error) {
	var out map[string]string
	for _, text := range c.EvictionHard {
		signal, amount, ok := strings.Cut(text, "<")
		if !ok {
			return nil, fmt.Errorf("eviction-hard %q: want signal<amount", text)
		}
		if out == nil {
			out = map[string]string{}
		}
		out[strings.TrimSpace(signal)] = strings.TrimSpace(amount)
	}
	if _, err := pressure.Parse(out); err != nil {
		return nil, fmt.Errorf("eviction-hard: %w", err)
	}
	return out, nil
}

// listNewSettings returns those that the version before does not know, and would refuse in a file.
func listNewSettings() []string {
	return []string{"access-log", "cloud-config", "cloud-provider", "controller-options", "dashboard", "history-copies", "image-credential-provider-bin-dir", "image-credential-provider-config", "kubelet-config", "kubelet-config-dir", "logging", "logs-forward", "logs-forward-ca-file", "logs-forward-cert-file", "logs-forward-headers-file", "logs-forward-key-file", "logs-max-size", "logs-retention", "manage-firewall", "manifests-dir", "monitoring", "monitoring-max-series", "monitoring-retention", "pod-probe", "providers-dir", "proxy-mode", "runtime-config-dir", "scheduler-config", "service-node-port-range", "tls-san", "vip"}
}

// SaveFile writes the flags' present values so that LoadFile reads them back. It leaves out new
// settings that are not used: there must be a way back to the version before.
func SaveFile(path string, fs *pflag.FlagSet) error {
	keys := map[string]any{}
	fs.VisitAll(func(f *pflag.Flag) {
		if s, ok := f.Value.(pflag.SliceValue); ok {
			if values := s.GetSlice(); len(values) > 0 {
				keys[f.Name] = values
			}
			return
		}
		keys[f.Name] = f.Value.String()
	})
	defaults := pflag.NewFlagSet("defaults", pflag.ContinueOnError)
	new(DefaultConfig()).AddFlags(defaults)
	for _, name := range listNewSettings() {
		if keys[name] == defaults.Lookup(name).Value.String() {
			delete(keys, name)
		}
	}
	raw, err := yaml.Marshal(keys)
	if err != nil {
		return fmt.Errorf("encode configuration: %w", err)
	}
	if err := datadir.ReplaceFile(path, raw); err != nil {
		return fmt.Errorf("write configuration: %w", err)
	}
	return nil
}

// Save writes the settings for [LoadConfig].
func (c Config) Save() error {
	if c.foundAddresses {
		c.Addresses = nil // they are found again at each start
	}
	fs := pflag.NewFlagSet("config", pflag.ContinueOnError)
	c.AddFlags(fs)
	return SaveFile(datadir.ConfigPath(c.DataDir), fs)
}

// IsBehindNAT reports whether the peer that [FindPeer] has found is not reached at its addresses.
func (c *Config) IsBehindNAT() bool { return c.behindNAT }

// isWorker reports whether c was loaded from the data directory of a worker.
func isWorker(c Config) bool { return c.worker }
