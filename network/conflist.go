package network

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/network/cni"
)

// CNIConfig configures WriteCNIConfig.
type CNIConfig struct {
	// Dir is the container runtime's directory of network configurations. It is
	// created if it does not exist.
	Dir string
	// Ranges are the peer's own pod CIDRs.
	Ranges []netip.Prefix
	// DataDir is the directory of the plugin's address allocations.
	DataDir string
	// MTU of the pods' interfaces; [Network.MTU] returns it.
	MTU int
	// Type is the plugin's program name; default [cni.Type].
	Type string
}

const conflistName = "10-skein.conflist"

// WriteCNIConfig makes the container runtime use Skein's pod network, unless the
// directory has another network's configuration: then it removes ours and
// returns the other's file name. The file is replaced atomically, and only if it
// changes.
func WriteCNIConfig(c CNIConfig) (other string, err error) {
	if len(c.Ranges) == 0 {
		return "", errors.New("write network configuration: no pod CIDRs")
	}
	if err := os.MkdirAll(c.Dir, 0o755); err != nil {
		return "", fmt.Errorf("create network configuration directory: %w", err)
	}
	path := filepath.Join(c.Dir, conflistName)
	other, err = findForeignConfig(c.Dir)
	if err != nil {
		return "", err
	}
	if other != "" {
		return other, RemoveCNIConfig(c.Dir)
	}
	want, err := c.renderConflist()
	if err != nil {
		return "", err
	}
	if have, err := os.ReadFile(path); err == nil && bytes.Equal(have, want) {
		return "", nil
	}
	if err := atomicfile.Write(path, want, 0o600); err != nil {
		return "", fmt.Errorf("write network configuration: %w", err)
	}
	return "", nil
}

// renderConflist returns the configuration file.
func (c CNIConfig) renderConflist() ([]byte, error) {
	plugin := cni.Conf{Ranges: c.Ranges, DataDir: c.DataDir, MTU: c.MTU}
	plugin.Type, plugin.Capabilities = c.Type, map[string]bool{"bandwidth": true}
	if plugin.Type == "" {
		plugin.Type = cni.Type
	}
	// types.PluginConf always encodes ipam and dns, which are empty here.
	raw, err := json.Marshal(plugin)
	if err != nil {
		return nil, fmt.Errorf("encode network configuration: %w", err)
	}
	var fields map[string]any
	if err := json.Unmarshal(raw, &fields); err != nil {
		return nil, fmt.Errorf("encode network configuration: %w", err)
	}
	delete(fields, "ipam")
	delete(fields, "dns")
	out, err := json.MarshalIndent(map[string]any{
		"cniVersion": "1.1.0", "name": "skein", "plugins": []any{fields},
	}, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("encode network configuration: %w", err)
	}
	return append(out, '\n'), nil
}

// RemoveCNIConfig removes what [WriteCNIConfig] has written to dir.
func RemoveCNIConfig(dir string) error {
	if err := os.Remove(filepath.Join(dir, conflistName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove own network configuration: %w", err)
	}
	return nil
}

// findForeignConfig returns the name of the first configuration file that is not ours.
func findForeignConfig(dir string) (string, error) {
	es, err := os.ReadDir(dir)
	if err != nil {
		return "", fmt.Errorf("list network configurations: %w", err)
	}
	for _, e := range es {
		known := slices.Contains([]string{".conf", ".conflist", ".json"}, filepath.Ext(e.Name()))
		if known && !e.IsDir() && e.Name() != conflistName {
			return e.Name(), nil
		}
	}
	return "", nil
}
