package config

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/spf13/pflag"

	"skein.dev/skein/internal/host/flagfile"
	"skein.dev/skein/link"
)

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
	fs.StringVar(&c.Zone, "zone", c.Zone, "failure domain of this machine, and its Node's label topology.kubernetes.io/zone (default: from cloud-init, if available)")
	fs.StringVar(&c.Region, "region", c.Region, "region of this machine, for its Node's label topology.kubernetes.io/region")
	fs.StringVar(&c.DataDir, "data-dir", c.DataDir, "directory for the store, keys and images")
	fs.StringVar(&c.StateDir, "state-dir", c.StateDir, "directory for sockets and other state that a reboot may clear")
	fs.StringVar(&c.Kubeconfig, "kubeconfig-out", c.Kubeconfig, "where the administrator's kubeconfig is written")
	fs.BoolVar(&c.Scheduler, "scheduler", c.Scheduler, "allow this peer to run the scheduler")
	fs.StringVar(&c.SchedulerConfig, "scheduler-config", c.SchedulerConfig, "KubeSchedulerConfiguration file; copied to the ConfigMap kube-system/skein-scheduler, which all peers use, unless that already exists")
	fs.StringSliceVar(&c.Controllers, "controllers", c.Controllers, `controllers to run: "*" enables the default ones, "name" enables one, "-name" disables one`)
	fs.StringSliceVar(&c.ControllerFlags, "controller-options", c.ControllerFlags, `flags of kube-controller-manager, such as "terminated-pod-gc-threshold=100" (set it on every peer)`)
	fs.StringVar(&c.ProvidersDir, "providers-dir", c.ProvidersDir, "directory of the providers that create and delete the machines of node groups (default: providers in the data directory)")
	fs.StringVar(&c.ManifestsDir, "manifests-dir", c.ManifestsDir, "directory of YAML and JSON files that a full peer keeps applied to the cluster")
	fs.StringVar(&c.Cloud.Name, "cloud-provider", c.Cloud.Name, "external for your own cloud-controller-manager, unix:///PATH for a provider's socket, or the name of a built-in provider (set it on every machine)")
	fs.StringVar(&c.Cloud.ConfigFile, "cloud-config", c.Cloud.ConfigFile, "configuration file of a built-in cloud provider")
	fs.StringVar(&c.CgroupParent, "cgroup-parent", c.CgroupParent, "parent of all cgroups that this peer creates")
	fs.StringVar(&c.LogLevel, "log-level", c.LogLevel, "debug, info, warn or error")
}

func (c *Config) addAddressAndPortFlags(fs *pflag.FlagSet) {
	fs.Var(flagfile.NewList(&c.Addresses, netip.ParseAddr, "ip"), "address", "IP addresses at which other peers reach this one, the preferred one first (default: detected)")
	fs.Var(flagfile.NewList(&c.Seeds, parseSeed, "ip"), "peer", "addresses (IP or IP:port) to try for peers that have moved; not needed within one local network")
	fs.Var(flagfile.NewList(&c.DNSClients, netip.ParsePrefix, "cidr"), "dns-clients", "networks that may query the cluster DNS on port 53 of this machine, for cluster names only (default: none)")
	fs.StringSliceVar(&c.TLSSANs, "tls-san", c.TLSSANs, "extra DNS names and IP addresses (SANs) for the API's certificate; a full peer adds them to the cluster-wide setting tls-san")
	fs.IntVar(&c.Port, "port", c.Port, "port for the API, peer traffic and gossip (TCP and UDP)")
	fs.IntVar(&c.NodePort, "node-port", c.NodePort, "port of the node API (the kubelet's API); not related to NodePort Services")
	fs.IntVar(&c.GuardPort, "guard-port", c.GuardPort, "port on which the guard answers liveness probes from other peers")
}

func (c *Config) addClusterFlags(fs *pflag.FlagSet) {
	fs.Var(flagfile.NewList(&c.ClusterCIDRs, netip.ParsePrefix, "cidr"), "cluster-cidr", "address ranges for pods (first peer only)")
	fs.Var(flagfile.NewList(&c.ServiceCIDRs, netip.ParsePrefix, "cidr"), "service-cidr", "address ranges for Services (first peer only)")
	fs.StringVar(&c.NodePorts, "service-node-port-range", c.NodePorts, "port range for Services of type NodePort (first peer only)")
	fs.StringVar(&c.ClusterDomain, "cluster-domain", c.ClusterDomain, "domain of the cluster DNS (first peer only)")
	fs.StringVar(&c.Overlay, "overlay", c.Overlay, "tunnel for pod traffic between machines: auto (VXLAN where there is no direct route), always, never, or wireguard (encrypted) (first peer only)")
	fs.StringVar(&c.VIP, "vip", c.VIP, "virtual IP for the API, an unused address in the machines' network; change it later with skein setting change vip (first peer only)")
	fs.DurationVar(&c.FencingTime, "fencing-time", c.FencingTime, "how long a StatefulSet's pod keeps running without contact to the cluster before it is killed and replaced; 0: until you confirm that its machine is off (first peer only)")
}

func (c *Config) addPodFlags(fs *pflag.FlagSet) {
	fs.StringVar((*string)(&c.Engine), "engine", string(c.Engine), "container engine of this peer: containerd, or none for an API server without a Node")
	fs.StringVar(&c.RuntimeEndpoint, "runtime-endpoint", c.RuntimeEndpoint, "CRI socket of an external container engine (default: the embedded containerd)")
	fs.StringVar(&c.DropInDir, "runtime-config-dir", c.DropInDir, "directory of containerd's drop-in files with handlers for RuntimeClasses, such as gVisor, Kata or nvidia (default: containerd.d in the data directory)")
	fs.StringVar(&c.CNIConfDir, "cni-conf-dir", c.CNIConfDir, "directory of CNI configurations; another plugin's file there replaces Skein's pod network (default: cni/net.d in the data directory, /etc/cni/net.d with --runtime-endpoint)")
	fs.StringVar((*string)(&c.ProxyMode), "proxy-mode", string(c.ProxyMode), "how Service traffic is forwarded to pods: nftables, ipvs, or userspace (the daemon itself, without NetworkPolicies); auto uses ipvs for cluster IPs if the kernel supports it, else nftables, else userspace")
	fs.BoolVar(&c.ManageFirewall, "manage-firewall", c.ManageFirewall, "let pods, Services and the cluster's members through this machine's firewall (ufw, firewalld, iptables, nftables); false leaves that to you")
	fs.BoolVar(&c.PodProbe, "pod-probe", c.PodProbe, "check that pods reach the cluster DNS, Services and other machines; a machine that fails the check is NotReady")
	fs.StringVar(&c.KubeletConfig, "kubelet-config", c.KubeletConfig, "KubeletConfiguration file; flags override it, and unsupported fields are listed at startup")
	fs.StringVar(&c.KubeletConfigDir, "kubelet-config-dir", c.KubeletConfigDir, "directory of drop-ins (*.conf), merged into the kubelet configuration in alphabetical order")
	fs.StringVar(&c.CredentialConfig, "image-credential-provider-config", c.CredentialConfig, "CredentialProviderConfig file, or a directory of them; names the plugins that supply registry credentials")
	fs.StringVar(&c.CredentialBinDir, "image-credential-provider-bin-dir", c.CredentialBinDir, "directory of the credential provider binaries")
	fs.StringSliceVar(&c.EvictionHard, "eviction-hard", c.EvictionHard, `thresholds below which pods are evicted, such as "imagefs.available<15%" (default: the kubelet's)`)
	fs.IntVar(&c.ImageHigh, "image-gc-high-threshold", c.ImageHigh, "disk usage in percent at which unused images are removed; 100 keeps them all")
	fs.Int64Var(&c.PodMaxPIDs, "pod-max-pids", c.PodMaxPIDs, "maximum number of processes and threads per pod; 0: a quarter of the machine's limit, -1: unlimited")
	fs.StringVar(&c.AccessLog, "access-log", c.AccessLog, "file that gets a line of JSON for each request to an Ingress or a Gateway; rotated at 100 MiB (default: none)")
	fs.StringVar(&c.VolumesDir, "volumes-dir", c.VolumesDir, "directory for pods' volumes, for example on a disk of their own (default: volumes in the data directory)")
	fs.StringVar(&c.VolumeGroup, "volume-group", c.VolumeGroup, "LVM volume group for new volumes (default: volumes are files)")
	fs.BoolVar(&c.SeccompDefault, "seccomp-default", c.SeccompDefault, "use the runtime's default seccomp profile for containers that specify none")
}

func (c *Config) addAPIFlags(fs *pflag.FlagSet) {
	fs.StringVar(&c.AuthenticationConfig, "authentication-config", c.AuthenticationConfig, "AuthenticationConfiguration file: token issuers (OIDC) and anonymous access; reloaded when it changes (set it on every peer)")
	fs.StringVar(&c.AuthorizationConfig, "authorization-config", c.AuthorizationConfig, "AuthorizationConfiguration file: the authorizers, including Node and RBAC; reloaded when it changes (set it on every peer)")
	fs.StringVar(&c.TokenWebhookConfig, "authentication-token-webhook-config-file", c.TokenWebhookConfig, "kubeconfig of a webhook that authenticates unknown tokens (set it on every peer)")
	fs.StringVar(&c.TokenWebhookVersion, "authentication-token-webhook-version", c.TokenWebhookVersion, "TokenReview API version that the token webhook accepts")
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
