package network

import (
	"os"
	"path/filepath"
)

// ConnectsPods reports whether new pods join this network rather than that of another CNI plugin.
// known is false until the container runtime has been told of either. It waits for a reconcile
// that is under way.
func (n *Network) ConnectsPods() (own, known bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cfg.CNI == nil || n.other != "" {
		return false, true
	}
	_, err := os.Stat(filepath.Join(n.cfg.CNI.Dir, conflistName))
	return err == nil, err == nil
}
