package userspace

import (
	"fmt"
	"strings"
)

// The most sockets that fronts may have. Each is a file of the process, and may cost a buffer and a
// routing rule; a Service may ask for its ports times its external addresses.
const maxSocketsOfService, maxSocketsOfNamespace, maxSockets = 1024, 4096, 8192

// quota counts the sockets of fronts by whose they are.
type quota map[owner]int

// owner is a Service, a namespace or the machine.
type owner struct {
	name  string
	limit int
}

// listOwners returns those for whom a front counts, by its lb.Service.Name.
func listOwners(name string) []owner {
	service, _, _ := strings.Cut(name, ":")
	namespace, _, _ := strings.Cut(service, "/")
	return []owner{{service, maxSocketsOfService}, {"the namespace " + namespace, maxSocketsOfNamespace}, {"this machine", maxSockets}}
}

// reserve counts sockets for a front, or returns whose limit that would exceed.
func (q quota) reserve(name string, sockets int) (release func(), _ error) {
	owners := listOwners(name)
	for _, o := range owners {
		if q[o]+sockets > o.limit {
			return nil, fmt.Errorf("%s may have only %d addresses and ports forwarded in user space", o.name, o.limit)
		}
	}
	for _, o := range owners {
		q[o] += sockets
	}
	return func() {
		for _, o := range owners {
			if q[o] -= sockets; q[o] == 0 {
				delete(q, o)
			}
		}
	}, nil
}
