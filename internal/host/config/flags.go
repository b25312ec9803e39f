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
