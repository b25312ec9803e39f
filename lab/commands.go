package lab

import (
	"fmt"
	"path/filepath"

	"skein.dev/skein/internal/lib/statefile"
)

// Commands makes the command lines that act on a peer. Each runs in the
// peer's namespaces and cgroup with KUBECONFIG set to the peer's own.
type Commands interface {
	// First makes a mesh on p; the command ends when p is ready.
	First(p Peer) []string
	// Token prints a token by which a machine joins, as a worker or as a full peer; it runs on
	// p, a peer of the mesh.
	Token(p Peer, worker bool) []string
	// Join makes p a peer of the mesh of at, with the token that is in
	// tokenFile; the command ends when p is ready.
	Join(p, at Peer, tokenFile string) []string
	// Start starts p, which was made before; the command ends when p is ready. If p
	// runs it changes nothing, and may fail.
	Start(p Peer) []string
	// Stop stops p in order; its containers may go on.
	Stop(p Peer) []string
	// Leave takes p, which runs, out of the mesh for good.
	Leave(p Peer) []string
}

// Skein implements Commands with the skein program at Program.
type Skein struct{ Program string }

var _ Commands = Skein{}

// writeConfig writes the peer's configuration file, whose keys are the flags of `skein up`.
func writeConfig(p Peer) error {
	disk, err := chooseDiskThreshold(p)
	if err != nil {
		return err
	}
	flags := map[string]any{
		// It finds its address itself, as a machine does whose lease may change.
		"name": p.Name, "data-dir": p.Dir, "state-dir": p.StateDir(),
		"kubeconfig-out": p.Kubeconfig(), "cgroup-parent": p.Cgroup, "manifests-dir": filepath.Join(p.Dir, "manifests"),
		// The disk is the whole machine's: to remove the lab's few images would not help it.
		"eviction-hard": []string{"memory.available<100Mi", disk}, "image-gc-high-threshold": 100,
	}
	if p.IPFamily != "" || p.Number != 0 {
		flags["cluster-cidr"], flags["service-cidr"] = p.podRanges(), p.IPFamily.serviceRanges()
	}
	if p.Overlay != "" {
		flags["overlay"] = p.Overlay
	}
	if p.Cloud {
		flags["cloud-provider"] = "unix://" + CloudSocket(filepath.Dir(p.Dir))
	}
	for name, value := range p.Settings {
		flags[name] = value
	}
	if err := statefile.Write(p.ConfigFile(), flags, statefile.Indented|statefile.FinalNewline); err != nil {
		return fmt.Errorf("write configuration of %s: %w", p.Name, err)
	}
	return nil
}

// First implements Commands.
func (s Skein) First(p Peer) []string {
	return []string{s.Program, "up", "--config", p.ConfigFile(), "--detach"}
}

// Token implements Commands.
func (s Skein) Token(_ Peer, worker bool) []string {
	return []string{s.Program, "token", "create", "--quiet", "--ttl", "1h", fmt.Sprintf("--worker=%t", worker)}
}

// Join implements Commands.
func (s Skein) Join(p, at Peer, tokenFile string) []string {
	return []string{s.Program, "join", at.Address.String(), "--token-file", tokenFile, "--config", p.ConfigFile(), "--detach"}
}

// Start implements Commands.
func (s Skein) Start(p Peer) []string {
	return []string{s.Program, "start", "--config=", "--data-dir", p.Dir, "--detach"}
}

// Stop implements Commands.
func (s Skein) Stop(p Peer) []string { return []string{s.Program, "stop", "--data-dir", p.Dir} }

// Leave implements Commands.
func (s Skein) Leave(p Peer) []string { return []string{s.Program, "leave", "--data-dir", p.Dir} }
