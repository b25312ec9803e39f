package firewall

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/godbus/dbus/v5"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/network/lb"
)

const (
	busName = "org.fedoraproject.FirewallD1"
	busPath = "/org/fedoraproject/FirewallD1"
	// callTimeout bounds one call. firewalld answers none during a reload.
	callTimeout = 30 * time.Second
)

// firewalld is a connection to the daemon of that name. Only its runtime configuration is changed.
type firewalld struct {
	bus *dbus.Conn
	zones
}

func openFirewalld(ctx context.Context) (*firewalld, error) {
	bus, err := dbus.ConnectSystemBus(dbus.WithContext(ctx))
	if err != nil {
		return nil, fmt.Errorf("connect to firewalld: %w", err)
	}
	f := &firewalld{bus: bus}
	if err := errors.Join(f.callMethod(ctx, "getDefaultZone", &f.standard), f.callMethod(ctx, "zone.getActiveZones", &f.active)); err != nil {
		f.close()
		return nil, err
	}
	return f, nil
}

func (f *firewalld) close() { _ = f.bus.Close() }

// callMethod stores the method's result in out, unless that is nil.
func (f *firewalld) callMethod(ctx context.Context, method string, out any, args ...any) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	path := dbus.ObjectPath(busPath)
	if strings.HasPrefix(method, "config.") {
		path += "/config"
	}
	// A firewalld that was stopped must not be started by asking for it.
	reply := f.bus.Object(busName, path).CallWithContext(ctx, busName+"."+method, dbus.FlagNoAutoStart, args...)
	err := reply.Err
	if err == nil && out != nil {
		err = reply.Store(out)
	}
	if err != nil {
		return fmt.Errorf("call %s of firewalld: %w", method, err)
	}
	return nil
}

// listOpenPorts returns the ports that the administrator has opened in the default zone, or in the
// zone trusted for pods alone.
func (f *firewalld) listOpenPorts(ctx context.Context) (out []portRange, _ error) {
	var errs []error
	for _, zone := range []string{f.standard, trustedZone} {
		var ports [][]string
		var services []string
		errs = append(errs, f.callMethod(ctx, "zone.getPorts", &ports, zone), f.callMethod(ctx, "zone.getServices", &services, zone))
		for _, p := range ports {
			if len(p) == 2 {
				out = appendPorts(out, p[0], p[1])
			}
		}
		for _, name := range services {
			var settings map[string]dbus.Variant
			var ports []struct{ Range, Protocol string }
			errs = append(errs, f.callMethod(ctx, "getServiceSettings2", &settings, name))
			if v, ok := settings["ports"]; ok {
				errs = append(errs, v.Store(&ports))
			}
			for _, p := range ports {
				out = appendPorts(out, p.Range, p.Protocol)
			}
		}
	}
	return out, errors.Join(errs...)
}

// appendPorts appends a port or a range such as 8000-8080, unless it is given by name.
func appendPorts(to []portRange, ports, protocol string) []portRange {
	from, until, isRange := strings.Cut(ports, "-")
	if !isRange {
		until = from
	}
	first, badFirst := strconv.ParseUint(from, 10, 16)
	last, badLast := strconv.ParseUint(until, 10, 16)
	number, known := map[string]lb.Protocol{"tcp": lb.TCP, "udp": lb.UDP, "sctp": lb.SCTP}[protocol]
	if badFirst != nil || badLast != nil || !known {
		return to
	}
	return append(to, portRange{number, uint16(first), uint16(last)})
}

func (f *firewalld) openZones(ctx context.Context, cfg Config, want needs) error {
	uplink := f.findUplinkZone(findLink(cfg.Addresses))
	if err := f.applyEntries(ctx, cfg.Pods, f.planEntries(cfg, want, uplink), want.complete); err != nil || len(cfg.Pods) == 0 {
		return err
	}
	var settings map[string]dbus.Variant
	zone := f.findPodZone(cfg.Addresses, uplink)
	if err := f.callMethod(ctx, "zone.getZoneSettings2", &settings, zone); err != nil {
		return err
	}
	if settings["forward"].Value() != true && settings["target"].Value() != "ACCEPT" {
		return hint.Add(fmt.Errorf("firewalld zone %s does not allow forwarding, so other machines may not reach the pods here", zone),
			fmt.Sprintf("run `firewall-cmd --permanent --zone=%s --add-forward && firewall-cmd --reload`", zone))
	}
	return nil
}

func cleanFirewalld(ctx context.Context, pods []netip.Prefix) error {
	f, err := openFirewalld(ctx)
	if err != nil {
		return err
	}
	defer f.close()
	return f.applyEntries(ctx, pods, nil, true)
}

// applyEntries adds the entries that are missing and, if prune is set, removes Skein's other ones.
func (f *firewalld) applyEntries(ctx context.Context, pods []netip.Prefix, want map[entry]bool, prune bool) error {
	have, err := f.listEntries(ctx, pods)
	if err != nil {
		return err
	}
	var errs []error
	for _, e := range slices.SortedFunc(maps.Keys(have), entry.compare) {
		// An interface can be in one zone only, so it has to leave the old one in any case.
		if !want[e] && (prune || e.kind == kindInterface && len(pods) > 0) {
			errs = append(errs, f.removeEntry(ctx, e))
		}
	}
	for _, e := range slices.SortedFunc(maps.Keys(want), entry.compare) {
		args := []any{e.zone, e.value}
		if e.kind == kindRichRule {
			args = append(args, int32(0)) // no timeout
		}
		if !have[e] && ctx.Err() == nil {
			errs = append(errs, f.callMethod(ctx, "zone.add"+e.kind, nil, args...))
		}
	}
	return errors.Join(errs...)
}

// removeEntry spares a source that the administrator has in the permanent configuration.
func (f *firewalld) removeEntry(ctx context.Context, e entry) error {
	if e.kind == kindSource {
		var permanent string
		if err := f.callMethod(ctx, "config.getZoneOfSource", &permanent, e.value); err != nil || permanent != "" {
			return err
		}
	}
	return f.callMethod(ctx, "zone.remove"+e.kind, nil, e.zone, e.value)
}

// listEntries returns those that are Skein's.
func (f *firewalld) listEntries(ctx context.Context, pods []netip.Prefix) (map[entry]bool, error) {
	var names []string
	if err := f.callMethod(ctx, "zone.getZones", &names); err != nil {
		return nil, err
	}
	have := f.listBindings(pods)
	for _, zone := range names {
		var rules []string
		if err := f.callMethod(ctx, "zone.getRichRules", &rules, zone); err != nil {
			return nil, err
		}
		for _, r := range rules {
			if strings.HasPrefix(r, richRulePrefix) {
				have[entry{kindRichRule, zone, r}] = true
			}
		}
	}
	return have, nil
}

// findLink returns the name of the interface with the first of the addresses, "" if there is none.
func findLink(addresses []netip.Addr) string {
	link, _ := findSubnet(addresses)
	return link
}

// findSubnet returns the interface with the first of the addresses, and its subnet there.
func findSubnet(addresses []netip.Addr) (link string, subnet netip.Prefix) {
	links, _ := net.Interfaces() // without them the callers have defaults
	for _, l := range links {
		all, _ := l.Addrs() // it may have gone
		for _, a := range all {
			if p, err := netip.ParsePrefix(a.String()); err == nil && len(addresses) > 0 && p.Addr() == addresses[0] {
				return l.Name, p.Masked()
			}
		}
	}
	return "", netip.Prefix{}
}
