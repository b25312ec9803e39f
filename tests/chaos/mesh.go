package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
	"skein.dev/skein/lab"
)

// mesh is the lab that faults happen to.
type mesh struct {
	program, dir, images string
	names                []string // of all peers
	settings             string   // for `lab up --set`; may be empty

	mu      sync.Mutex // guards clients
	clients []*kubernetes.Clientset
}

// runLab runs a verb of the lab.
func (m *mesh) runLab(ctx context.Context, args ...string) (string, error) {
	return m.runSkein(ctx, nil, append([]string{"lab", "--lab-dir", m.dir}, args...)...)
}

func (m *mesh) runSkein(ctx context.Context, input []byte, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, m.program, args...)
	cmd.Env = append(os.Environ(), "KUBECONFIG="+filepath.Join(m.dir, "kubeconfig.yaml"))
	var out, complaints bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(input), &out, &complaints
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("skein %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(complaints.String()))
	}
	return strings.TrimSpace(out.String()), nil
}

// startPeers makes the peers that are missing and starts those that are off.
func (m *mesh) startPeers(ctx context.Context) error {
	args := []string{"up", "--peers", fmt.Sprint(len(m.names)), "--images", m.images}
	if m.settings != "" {
		args = append(args, "--set", m.settings)
	}
	if _, err := m.runLab(ctx, args...); err != nil {
		return err
	}
	clients, err := m.makeClients(ctx, "")
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.clients = clients
	return nil
}

// makeClients returns a client of each peer that acts as the user; "" is the administrator.
func (m *mesh) makeClients(ctx context.Context, user string) ([]*kubernetes.Clientset, error) {
	path, err := m.runLab(ctx, "kubeconfig")
	if err != nil {
		return nil, err
	}
	var clients []*kubernetes.Clientset
	for _, name := range m.names {
		cfg, err := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(
			&clientcmd.ClientConfigLoadingRules{ExplicitPath: path}, &clientcmd.ConfigOverrides{CurrentContext: name},
		).ClientConfig()
		if err != nil {
			return nil, fmt.Errorf("read kubeconfig: %w", err)
		}
		cfg.QPS, cfg.Impersonate.UserName = -1, user
		cfg.Dial = (&net.Dialer{}).DialContext // or all users would share one connection
		c, err := kubernetes.NewForConfig(cfg)
		if err != nil {
			return nil, fmt.Errorf("make client: %w", err)
		}
		clients = append(clients, c)
	}
	return clients, nil
}

// listCgroups returns the cgroup of each peer.
func (m *mesh) listCgroups(ctx context.Context) ([]string, error) {
	out, err := m.runLab(ctx, "status", "-o", "json")
	if err != nil {
		return nil, err
	}
	var s lab.Status
	err = json.Unmarshal([]byte(out), &s)
	var cgroups []string
	for _, p := range s.Peers {
		cgroups = append(cgroups, p.Cgroup)
	}
	return cgroups, err
}

// clientOf returns a client of one peer.
func (m *mesh) clientOf(peer int) *kubernetes.Clientset {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.clients[peer]
}

// fetchStatus returns the mesh's status as the first peer has it that answers and knows a leader.
func (m *mesh) fetchStatus(ctx context.Context) (*status.Mesh, error) {
	err := errors.New("no peer knows a leader")
	for i := range m.names {
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		s, its := status.FetchBy(ctx, m.clientOf(i).Discovery().RESTClient())
		cancel()
		if its == nil && s.Quorum && s.Leaders.Store != "" {
			return s, nil
		}
		err = errors.Join(err, its)
	}
	return nil, err
}

// waitHealthy waits until every peer is Ready and any one may be lost.
func (m *mesh) waitHealthy(ctx context.Context) error {
	for {
		s, err := m.fetchStatus(ctx)
		if err == nil {
			if err = checkHealth(s, m.names); err == nil {
				return nil
			}
		}
		if sleep.For(ctx, 300*time.Millisecond) != nil {
			return fmt.Errorf("the mesh does not recover: %w", err)
		}
	}
}

func checkHealth(s *status.Mesh, names []string) error {
	ready := 0
	for _, p := range s.Peers {
		if p.Ready && p.Answers && p.Health == "Alive" {
			ready++
		}
	}
	if ready != len(names) || s.Tolerates < (len(names)-1)/2 {
		return fmt.Errorf("%d of %d peers are well; %s", ready, len(names), s.Outlook)
	}
	return nil
}

// The store of a peer whose disk fills has a small one of its own.
const (
	diskSize   = "size=96m"
	filledFile = "filled"
)

// fillDisk leaves no room on the disk of a peer's store. Its first time costs the peer a
// restart, for it has no disk of its own yet.
func (m *mesh) fillDisk(ctx context.Context, name string) error {
	dir := filepath.Join(m.dir, name, "raft")
	var is unix.Statfs_t
	if err := unix.Statfs(dir, &is); err != nil {
		return fmt.Errorf("look at the disk of %s: %w", name, err)
	}
	if is.Type != unix.TMPFS_MAGIC {
		if err := m.giveDisk(ctx, name, dir); err != nil {
			return err
		}
	}
	f, err := os.Create(filepath.Join(dir, filledFile))
	if err != nil {
		return fmt.Errorf("fill disk: %w", err)
	}
	for err == nil {
		_, err = f.Write(make([]byte, 4096))
	}
	if err = errors.Join(ignoreNoSpace(err), f.Close()); err != nil {
		return fmt.Errorf("fill disk: %w", err)
	}
	return nil
}

func ignoreNoSpace(err error) error {
	if errors.Is(err, unix.ENOSPC) {
		return nil
	}
	return err
}

// giveDisk moves the store of a peer to a disk of its own.
func (m *mesh) giveDisk(ctx context.Context, name, dir string) error {
	if _, err := m.runLab(ctx, "kill", name); err != nil {
		return err
	}
	old := dir + ".old"
	if err := os.Rename(dir, old); err != nil {
		return fmt.Errorf("move store: %w", err)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return fmt.Errorf("move store: %w", err)
	}
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, diskSize+",mode=700"); err != nil {
		return fmt.Errorf("mount disk: %w", err)
	}
	if err := os.CopyFS(dir, os.DirFS(old)); err != nil {
		return fmt.Errorf("move store: %w", err)
	}
	if err := os.RemoveAll(old); err != nil {
		return fmt.Errorf("move store: %w", err)
	}
	_, err := m.runLab(ctx, "start", name)
	return err
}

// makeRoom ends what fillDisk began.
func (m *mesh) makeRoom(name string) error {
	err := os.Remove(filepath.Join(m.dir, name, "raft", filledFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("make room: %w", err)
	}
	return nil
}
