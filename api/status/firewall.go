package status

const (
	// HostFirewall is the condition of a Node that is True while its machine has a firewall that may
	// need the administrator. That is no trouble: the message has the command that lets in new
	// machines and clients.
	HostFirewall = "HostFirewall"
	// FirewallNotConfigured is its reason if Skein has failed to open the firewall for the cluster.
	FirewallNotConfigured = "NotConfigured"
)
