package datadir

import (
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strconv"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/role"
	"skein.dev/skein/identity"
)

// Machine has those settings of a peer that the mesh's protocols go by.
type Machine struct {
	Name       string
	DataDir    string
	StateDir   string
	Kubeconfig string // where the machine's kubeconfig is written

	Addresses      []netip.Addr // by which peers dial it, the preferred first
	FoundAddresses bool         // no flag has set them
	Port           int
	Zone           string

	APIOnly  bool        // it runs no pods
	Declines []role.Name // the roles that it never holds
}

// Keys returns the directory of the peer's certificates and authorities.
func (m Machine) Keys() identity.Dir { return identity.Dir(filepath.Join(m.DataDir, KeysDir)) }

// Address returns host:port at which other peers dial this one.
func (m Machine) Address() string {
	return net.JoinHostPort(m.Addresses[0].String(), strconv.Itoa(m.Port))
}

// WriteKubeconfig writes the kubeconfig of this machine: the administrator's, or a worker's. It
// leads to the machine itself, so that no change of addresses makes it wrong.
func WriteKubeconfig(c Machine, ca []byte, user string, client identity.Pair) error {
	if err := atomicfile.MkdirAll(filepath.Dir(c.Kubeconfig), 0o755); err != nil {
		return fmt.Errorf("create the kubeconfig's directory: %w", err)
	}
	return identity.Kubeconfig{
		CA: ca, User: user, Client: client,
		Endpoints: []identity.Endpoint{{
			Name:   c.Name,
			Server: "https://" + net.JoinHostPort("127.0.0.1", strconv.Itoa(c.Port)),
		}},
	}.Write(c.Kubeconfig)
}

// WriteWorkerKubeconfig writes a kubeconfig with the worker's own rights, which are a node's.
// It leads to the machine itself, which passes requests on.
func WriteWorkerKubeconfig(c Machine, w *identity.WorkerKeys) error {
	return WriteKubeconfig(c, w.Authorities[identity.Serving], "node", w.Pairs[identity.UseWorker])
}
