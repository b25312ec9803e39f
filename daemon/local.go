package daemon

import (
	"net"
	"strconv"

	"skein.dev/skein/api/member"
	"skein.dev/skein/internal/host/datadir"
)

// Local is the peer that this machine holds, as its files tell it. Its daemon
// need not run.
type Local struct {
	Config
	ServerID member.ServerID
	// Others are where the APIs of the other peers were last, as host:port.
	Others []string
}

// LoadLocal reads the peer in dataDir; it fails with fs.ErrNotExist if there is
// none.
func LoadLocal(dataDir string) (*Local, error) {
	c, err := FindPeer(dataDir)
	if err != nil {
		return nil, err
	}
	r, err := datadir.LoadRecord(c.DataDir)
	if err != nil {
		return nil, err
	}
	l := &Local{Config: c, ServerID: r.ServerID}
	for _, s := range r.Seeds {
		if s.ServerID != r.ServerID {
			l.Others = append(l.Others, s.Address)
		}
	}
	return l, nil
}

// APIs returns host:port of the peer's own API server for each address that it listens on.
func (l *Local) APIs() []string {
	var out []string
	for _, host := range []string{"127.0.0.1", "localhost", "::1"} {
		out = append(out, net.JoinHostPort(host, strconv.Itoa(l.Port)))
	}
	for _, a := range l.Addresses {
		out = append(out, net.JoinHostPort(a.String(), strconv.Itoa(l.Port)))
	}
	return out
}
