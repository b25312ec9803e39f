package lab

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"skein.dev/skein/api/atomicfile"
)

// Status lists the lab's peers, their ports and how many processes run.
type Status struct {
	Dir string `json:"dir"`
	// Any is the loopback port that leads to the API of a peer that answers.
	Any int `json:"any"`
	// Outside says that the peers can pull images from the world.
	Outside bool         `json:"outside"`
	Peers   []PeerStatus `json:"peers"`
}

// PeerStatus is one peer and its processes.
type PeerStatus struct {
	Peer
	// Processes are the peer's, containers included; none means it is off.
	Processes int `json:"processes"`
}

// Status reads the lab's state; it fails with ErrNoLab if there is none.
func (l *Lab) Status() (Status, error) {
	s, err := readState(l.cfg.Dir)
	if err != nil {
		return Status{}, err
	}
	out := Status{Dir: l.cfg.Dir, Any: s.Any, Outside: s.Outside}
	for _, p := range s.Peers {
		pids, err := listProcesses(p.Cgroup)
		if err != nil {
			return Status{}, err
		}
		out.Peers = append(out.Peers, PeerStatus{Peer: p, Processes: len(pids)})
	}
	return out, nil
}

// failoverContext is the kubeconfig context that leads to any peer that answers.
const failoverContext = "lab"

// Kubeconfig writes an administrator's kubeconfig that works on the machine
// itself and returns its path. It has one context a full peer, of the peer's name,
// and the current one, "lab", leads to any peer that answers.
func (l *Lab) Kubeconfig() (string, error) {
	s, err := readState(l.cfg.Dir)
	if err != nil {
		return "", err
	}
	out := clientcmdapi.NewConfig()
	var found *clientcmdapi.Cluster
	for _, p := range s.listFull() { // a worker's kubeconfig is no administrator's
		if !p.Made {
			continue
		}
		cfg, err := clientcmd.LoadFromFile(p.Kubeconfig())
		if errors.Is(err, fs.ErrNotExist) {
			continue // `skein reset` has removed it
		}
		if err != nil {
			return "", fmt.Errorf("read kubeconfig of %s: %w", p.Name, err)
		}
		kctx := cfg.Contexts[cfg.CurrentContext]
		if kctx == nil || cfg.Clusters[kctx.Cluster] == nil || cfg.AuthInfos[kctx.AuthInfo] == nil {
			return "", fmt.Errorf("read kubeconfig of %s: its current context is incomplete", p.Name)
		}
		found = cfg.Clusters[kctx.Cluster]
		l.addContext(out, p.Name, p.API, found, cfg.AuthInfos[kctx.AuthInfo])
	}
	if found == nil {
		return "", errors.New("create kubeconfig: no peer in the lab has joined a cluster yet")
	}
	// One of the administrators' certificates will do.
	for _, user := range out.AuthInfos {
		l.addContext(out, failoverContext, s.Any, found, user)
		break
	}
	out.CurrentContext = failoverContext
	path := filepath.Join(l.cfg.Dir, "kubeconfig.yaml")
	text, err := clientcmd.Write(*out)
	if err == nil {
		err = atomicfile.Write(path, text, 0o600)
	}
	if err != nil {
		return "", fmt.Errorf("write kubeconfig: %w", err)
	}
	return path, nil
}

func (l *Lab) addContext(out *clientcmdapi.Config, name string, port int, like *clientcmdapi.Cluster, user *clientcmdapi.AuthInfo) {
	c := like.DeepCopy()
	c.Server, c.LocationOfOrigin = "https://"+loopbackAddress(port), ""
	u := user.DeepCopy()
	u.LocationOfOrigin = ""
	out.Clusters[name] = c
	out.AuthInfos[name] = u
	out.Contexts[name] = &clientcmdapi.Context{Cluster: name, AuthInfo: name}
}
