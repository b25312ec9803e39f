package render

import (
	"fmt"
	"slices"

	"go4.org/netipx"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/network/filter"
	"skein.dev/skein/network/lb"
)

// group is a set that a rule names: of pods by labels, of ranges of addresses, or of ports.
type group struct {
	namespace  string          // of the pods, unless namespaces is set
	namespaces labels.Selector // of the labels of their namespace
	pods       labels.Selector
	port       string // name of the one port that is meant; empty: all
	protocol   lb.Protocol
	ranges     []netipx.IPRange   // in place of all others
	ports      []filter.PortRange // likewise
	name       string             // of its set; empty: not known yet

	members map[types.NamespacedName][]filter.Member
	set     *filter.Set // of the members; nil after they have changed
}

// nameSet returns the name of the group's set, the same for equal groups.
func (g *group) nameSet() string {
	switch {
	case g.name != "":
	case g.ranges != nil:
		g.name = "ranges-" + hashText(fmt.Sprint(g.ranges))
	case g.ports != nil:
		g.name = "ports-" + hashText(fmt.Sprint(g.ports))
	case g.namespaces != nil:
		g.name = "pods-" + hashText(fmt.Sprintf("~%q %q", g.namespaces, g.pods))
	default:
		g.name = "pods-" + hashText(fmt.Sprintf("=%q %q", g.namespace, g.pods))
	}
	return g.name
}

// setPod notes what a pod adds to the group now; nil: it is gone.
func (g *group) setPod(key types.NamespacedName, p *pod, namespaces map[string]labels.Set) {
	if g.pods == nil {
		return
	}
	var now []filter.Member
	if p != nil && g.selectsNamespace(p.namespace, namespaces) && g.pods.Matches(p.labels) {
		m := filter.Member{}
		if g.port != "" {
			m.Protocol, m.Port = g.protocol, p.findPort(g.port, g.protocol)
		}
		if g.port == "" || m.Port != 0 {
			for _, a := range p.addresses {
				m.Addr = a
				now = append(now, m)
			}
		}
	}
	before := g.members[key]
	if slices.Equal(before, now) {
		return
	}
	g.set = nil
	delete(g.members, key)
	if len(now) > 0 {
		g.members[key] = now
	}
}

func (g *group) selectsNamespace(name string, namespaces map[string]labels.Set) bool {
	if g.namespaces == nil {
		return name == g.namespace
	}
	of, known := namespaces[name]
	return known && g.namespaces.Matches(of)
}

// snapshotSet returns the group's set as it is now, the same one while nothing changes.
func (g *group) snapshotSet() *filter.Set {
	if g.set != nil {
		return g.set
	}
	g.set = &filter.Set{Ranges: g.ranges, Ports: g.ports, WithPorts: g.port != ""}
	if g.pods != nil {
		g.set.Members = make(map[filter.Member]struct{}, len(g.members))
		for _, all := range g.members {
			for _, m := range all {
				g.set.Members[m] = struct{}{}
			}
		}
	}
	return g.set
}
