package cloud

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	cloudprovider "k8s.io/cloud-provider"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/cloud/rpc"
)

// Provider names a cloud provider, as the flags --cloud-provider and --cloud-config do.
type Provider struct {
	// Name is empty for none, [External], "unix://" and the path of a program's socket (package rpc), or
	// the name under which a package of this program has registered one with k8s.io/cloud-provider.
	Name string
	// ConfigFile is for the last kind; may be empty.
	ConfigFile string
}

// External is the name of a provider whose controllers run elsewhere, in a cloud-controller-manager.
const External = "external"

const socketScheme = "unix://"

// RunsHere reports whether the provider's controllers are the daemon's to run.
func (p Provider) RunsHere() bool { return p.Name != "" && p.Name != External }

// Check fails if there is no such provider. Whether its program runs is not asked: that may come later.
func (p Provider) Check() error {
	socket, isProgram := strings.CutPrefix(p.Name, socketScheme)
	switch {
	case cloudprovider.IsCloudProvider(p.Name):
		return nil
	case p.RunsHere() && (!isProgram || !filepath.IsAbs(socket)):
		return hint.Add(fmt.Errorf("cloud-provider %q: no built-in provider has that name", p.Name),
			"use external and run the cloud's own cloud-controller-manager, or unix:///PATH for a provider that listens on that socket")
	case p.ConfigFile != "":
		return hint.Add(fmt.Errorf("cloud-config %s: it applies only to built-in providers", p.ConfigFile), "pass it to the external provider instead")
	}
	return nil
}

// openProvider returns a provider that has not been initialized; the caller closes it with closeProvider.
func (p Provider) openProvider(ctx context.Context) (cloudprovider.Interface, error) {
	if socket, ok := strings.CutPrefix(p.Name, socketScheme); ok {
		return rpc.Dial(ctx, socket)
	}
	var config io.Reader
	if p.ConfigFile != "" { // not by InitCloudProvider, which ends the process for a missing file
		raw, err := os.ReadFile(p.ConfigFile)
		if err != nil {
			return nil, fmt.Errorf("read cloud-config: %w", err)
		}
		config = bytes.NewReader(raw)
	}
	provider, err := cloudprovider.GetCloudProvider(p.Name, config)
	if err != nil {
		return nil, fmt.Errorf("create provider %s: %w", p.Name, err)
	}
	return provider, nil
}

func closeProvider(p cloudprovider.Interface) {
	if c, ok := p.(io.Closer); ok {
		_ = c.Close() // nothing is asked of it any more
	}
}
