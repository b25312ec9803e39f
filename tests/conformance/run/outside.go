package main

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/client-go/tools/clientcmd"
)

const (
	// pooled are addresses of the lab's network that no machine has.
	pooled = "198.18.0.240/28"
	// client is the suite's address towards them. Tests take any address near the nodes' for one that
	// was not preserved.
	client = "198.19.0.1"
)

const pool = `{"apiVersion": "mesh.skein.dev/v1alpha1", "kind": "AddressPool", "metadata": {"name": "conformance"}, "spec": {"addresses": ["` + pooled + `"]}}`

// enterFabric returns the beginning of a command line that runs on the machine outside of the cluster:
// in the namespace of the lab's switch.
func (l lab) enterFabric() []string {
	return []string{"nsenter", "--net=" + filepath.Join(l.dir, "ns", "fabric")}
}

// prepareOutside gives the mesh an address pool and the fabric a way to it, and returns a kubeconfig
// that works there.
func (c config) prepareOutside(ctx context.Context, l lab) (string, error) {
	for _, argv := range [][]string{
		{filepath.Join(c.programs, "kubectl"), "--kubeconfig", c.kubeconfig, "apply", "-f", "-"},
		slices.Concat(l.enterFabric(), []string{"ip", "address", "replace", client, "dev", "mesh"}),
		slices.Concat(l.enterFabric(), []string{"ip", "route", "replace", pooled, "dev", "mesh", "src", client}),
	} {
		cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
		cmd.Stdin = strings.NewReader(pool)
		if out, err := cmd.CombinedOutput(); err != nil {
			return "", fmt.Errorf("%s: %w: %s", strings.Join(argv, " "), err, lastLines(out))
		}
	}
	peers, err := l.listPeers(ctx)
	if err != nil {
		return "", err
	}
	cfg, err := clientcmd.LoadFromFile(c.kubeconfig)
	if err != nil {
		return "", fmt.Errorf("read kubeconfig: %w", err)
	}
	for _, cluster := range cfg.Clusters {
		cluster.Server = "https://" + net.JoinHostPort(peers[0].Address, "6443")
	}
	path := filepath.Join(l.dir, "kubeconfig-outside.yaml")
	if err := clientcmd.WriteToFile(*cfg, path); err != nil {
		return "", fmt.Errorf("write kubeconfig: %w", err)
	}
	return path, nil
}
