// Package noproxy keeps the cluster's own connections away from the HTTP proxy that
// HTTPS_PROXY and HTTP_PROXY name.
//
// Its invariant: on a machine without a proxy it changes nothing.
package noproxy

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
)

// serviceSuffix ends the name of every Service. It is always among the exceptions.
const serviceSuffix = ".svc"

// Cluster has the names and addresses that exist only inside a cluster.
type Cluster struct {
	Domain string         // of its DNS
	Ranges []netip.Prefix // of its pods and Services
}

// ExtendEnv returns env with the cluster added to NO_PROXY and no_proxy, if env names a proxy.
// Adding it twice changes nothing.
func (c Cluster) ExtendEnv(env []string) []string {
	out := slices.Clone(env)
	for _, v := range c.listVariables(env) {
		out = slices.DeleteFunc(out, func(kv string) bool { return strings.HasPrefix(kv, v.name+"=") })
		out = append(out, v.name+"="+v.value)
	}
	return out
}

// ExtendOwnEnv does what [Cluster.ExtendEnv] does to the environment of this process. Go reads
// that once, so the call must come before the first request.
func (c Cluster) ExtendOwnEnv() error {
	for _, v := range c.listVariables(os.Environ()) {
		if err := os.Setenv(v.name, v.value); err != nil {
			return fmt.Errorf("set %s: %w", v.name, err)
		}
	}
	return nil
}

type variable struct{ name, value string }

// listVariables returns both spellings of NO_PROXY as they should be, and nothing if env names no proxy.
// Go prefers the upper case and curl the lower, so one that is empty begins as a copy of the other.
func (c Cluster) listVariables(env []string) []variable {
	if cmp.Or(lookUp(env, "HTTPS_PROXY"), lookUp(env, "https_proxy"), lookUp(env, "HTTP_PROXY"), lookUp(env, "http_proxy")) == "" {
		return nil
	}
	upper, lower := lookUp(env, "NO_PROXY"), lookUp(env, "no_proxy")
	return []variable{{"NO_PROXY", c.extendList(cmp.Or(upper, lower))}, {"no_proxy", c.extendList(cmp.Or(lower, upper))}}
}

func (c Cluster) extendList(list string) string {
	if strings.TrimSpace(list) == "*" {
		return list // curl understands it only when it stands alone
	}
	entries := strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
	own := []string{"localhost", "127.0.0.1", "::1", serviceSuffix, ".clusterset.local"}
	if c.Domain != "" {
		own = append(own, "."+c.Domain)
	}
	for _, r := range c.Ranges {
		own = append(own, r.Masked().String())
	}
	for _, entry := range own {
		if !slices.Contains(entries, entry) {
			entries = append(entries, entry)
		}
	}
	return strings.Join(entries, ",")
}

func lookUp(env []string, name string) string {
	for _, kv := range env {
		if value, ok := strings.CutPrefix(kv, name+"="); ok {
			return value
		}
	}
	return ""
}

// SelectEnv returns the variables of env that configure a proxy, for a program that gets no others.
func SelectEnv(env []string) []string {
	return slices.DeleteFunc(slices.Clone(env), func(kv string) bool {
		name, _, _ := strings.Cut(strings.ToUpper(kv), "=")
		return name != "HTTPS_PROXY" && name != "HTTP_PROXY" && name != "NO_PROXY"
	})
}
