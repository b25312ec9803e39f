package noproxy

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"
)

// ForService is the Proxy of a client that calls a Service by reference. Only the name that
// an ExternalName Service stands for can be outside of the cluster.
func ForService(r *http.Request) (*url.URL, error) {
	host := r.URL.Hostname()
	if _, err := netip.ParseAddr(host); err == nil || strings.HasSuffix(host, serviceSuffix) {
		return nil, nil // net/http's way to say "no proxy"
	}
	return http.ProxyFromEnvironment(r)
}

// Resolver finds the URL of a Service's port.
type Resolver interface {
	ResolveEndpoint(namespace, name string, port int32) (*url.URL, error)
}

// addressSuffix ends a name that stands for a cluster IP.
const addressSuffix = ".cluster-ip" + serviceSuffix

// AliasResolver is for a library that takes a resolver and a dialer, but always uses the environment's
// proxy. NO_PROXY has the Service ranges that the cluster began with, and cannot learn of later ones. An
// address in such a range is returned as a name that NO_PROXY matches, which [DialAlias] turns back.
type AliasResolver struct{ Resolver }

// ResolveEndpoint implements [Resolver].
func (r AliasResolver) ResolveEndpoint(namespace, name string, port int32) (*url.URL, error) {
	u, err := r.Resolver.ResolveEndpoint(namespace, name, port)
	if err != nil {
		return nil, err
	}
	if at, err := netip.ParseAddrPort(u.Host); err == nil && isProxied(u) {
		alias := *u
		alias.Host = net.JoinHostPort(strings.ReplaceAll(at.Addr().StringExpanded(), ":", "-")+addressSuffix, u.Port())
		return &alias, nil
	}
	return u, nil
}

// DialAlias connects to an address, which may be one that [AliasResolver] has returned.
func DialAlias(ctx context.Context, network, address string) (net.Conn, error) {
	if alias, port, ok := strings.Cut(address, addressSuffix+":"); ok {
		address = net.JoinHostPort(strings.ReplaceAll(alias, "-", ":"), port)
	}
	return (&net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}).DialContext(ctx, network, address)
}
