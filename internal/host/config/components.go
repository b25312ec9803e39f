package config

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/controllers"
	"skein.dev/skein/internal/mesh/apinames"
)

// Engine names the container engine of a peer.
type Engine string

// The engines. Containerd also stands for an engine of the user's own, which
// the runtime endpoint names.
const (
	Containerd Engine = "containerd"
	NoEngine   Engine = "none"
)

// APIOnly says that the peer runs no pods: it has no kubelet, pod network,
// service proxy or DNS, registers no Node and needs no root.
func (c *Config) APIOnly() bool { return c.Engine == NoEngine }

// checkParts refuses combinations of which one part says no to another.
func (c *Config) checkParts() error {
	if c.Engine != Containerd && c.Engine != NoEngine {
		return fmt.Errorf("engine %q: must be %s or %s", c.Engine, Containerd, NoEngine)
	}
	if c.APIOnly() && c.RuntimeEndpoint != "" {
		return fmt.Errorf("engine none: cannot be combined with runtime-endpoint %s", c.RuntimeEndpoint)
	}
	if c.DropInDir != "" && c.RuntimeEndpoint != "" {
		return errors.New("runtime-config-dir is for the embedded containerd: an engine at runtime-endpoint has its own configuration")
	}
	if _, err := controllers.Select(c.Controllers); err != nil {
		return fmt.Errorf("controllers: %w", err)
	}
	if _, err := controllers.ParseOptions(c.ControllerFlags); err != nil {
		return fmt.Errorf("controller-options: %w", err)
	}
	return c.Cloud.Check()
}

// listDeclinedRoles returns the roles that this peer never holds.
func listDeclinedRoles(c Config) []role.Name {
	var out []role.Name
	if !c.Scheduler {
		out = append(out, role.Scheduler)
	}
	if s, err := controllers.Select(c.Controllers); err == nil && s.None() {
		out = append(out, role.Controllers)
	}
	return out
}

// CheckVIP refuses a --vip that this machine could not answer for.
func CheckVIP(c Config) error {
	if c.VIP == "" {
		return nil
	}
	vip, err := setting.ParseVIP(c.VIP)
	if err == nil && vip.IsValid() {
		err = apinames.CheckVIP(vip, slices.Concat(c.ClusterCIDRs, c.ServiceCIDRs), map[string][]netip.Addr{c.Name: c.Addresses})
	}
	if err != nil {
		return hint.Add(fmt.Errorf("vip %s: %w", c.VIP, err), "choose an unused address in the machines' network, outside the DHCP range")
	}
	return nil
}

// completeSANs checks --tls-san and gives its entries their canonical spelling.
func (c *Config) completeSANs() (err error) {
	text := strings.Join(c.TLSSANs, ",")
	if strings.Trim(text, ", ") == "" {
		text = setting.None
	}
	if c.TLSSANs, err = setting.ParseSANs(text); err != nil {
		return fmt.Errorf("tls-san: %w", err)
	}
	return nil
}

// SelectControllers returns the controllers that run while this peer has their role. In a cloud our own
// load balancers run only if they are named: a Service that the cloud is to keep inside would be open
// at the machines' public addresses until the cloud has answered.
func SelectControllers(c Config) (controllers.Selection, error) {
	s, err := controllers.Select(c.Controllers)
	if err == nil && c.Cloud.Name != "" {
		s.DisableUnlessNamed(controllers.LoadBalancers)
	}
	return s, err
}
