package network

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/fsnotify/fsnotify"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/ns"
)

// CNIConfig describes the container runtime's configuration of the pod network.
type CNIConfig struct {
	// Dir is the container runtime's directory of network configurations. It is
	// created if it does not exist.
	Dir string
	// Ranges are the peer's own pod CIDRs.
	Ranges []netip.Prefix
	// DataDir is the directory of the plugin's address allocations.
	DataDir string
	// Type is the plugin's program name; default [cni.Type].
	Type string
	// Version is that of CNI's specification in a new configuration; default 1.1.0.
	Version string
}

const conflistName = "10-skein.conflist"

// errNoCNIConfig says that the container runtime cannot connect pods.
var errNoCNIConfig = errors.New("configure the container runtime's pod network")

// watchCNIDir has Run reconcile whenever the runtime's network configurations change,
// until ctx ends.
func (n *Network) watchCNIDir(ctx context.Context, e *events) {
	if n.cfg.CNI == nil {
		return
	}
	w, err := fsnotify.NewWatcher()
	if err == nil {
		e.done.Go(func() {
			defer w.Close()
			for {
				select {
				case <-ctx.Done():
					return
				case <-w.Events:
				case err := <-w.Errors: // events were lost
					n.log.DebugContext(ctx, "watching network configurations failed", "err", err)
				}
				e.requestReconcile()
			}
		})
		err = errors.Join(os.MkdirAll(n.cfg.CNI.Dir, 0o755), w.Add(n.cfg.CNI.Dir))
	}
	if err != nil {
		n.log.WarnContext(ctx, "cannot watch for other CNI configurations", "directory", n.cfg.CNI.Dir, "err", err)
	}
}

// syncCNIConfigLocked makes the container runtime use Skein's pod network, unless the
// directory has another network's configuration: then it removes ours, and n.other
// names the other.
func (n *Network) syncCNIConfigLocked(ctx context.Context, mtu int) error {
	c := n.cfg.CNI
	if c == nil {
		return nil
	}
	other, err := c.findForeignConfig()
	if err != nil {
		return fmt.Errorf("%w: %w", errNoCNIConfig, err)
	}
	switch {
	case other == n.other:
	case other != "" && n.cfg.Overlay == OverlayWireGuard:
		n.log.WarnContext(ctx, "another CNI plugin connects new pods, and skein does not encrypt their traffic; delete the running pods", "file", other)
	case other != "":
		n.log.InfoContext(ctx, "another CNI plugin now connects pods; delete the running pods to move them to it", "file", other)
	default:
		n.log.InfoContext(ctx, "the other CNI plugin was removed; delete the pods that it connected", "file", n.other)
	}
	n.hasYielded.Store(other != "")
	if n.other = other; other != "" {
		err = RemoveCNIConfig(c.Dir)
	} else {
		err = c.writeConflist(n.cfg.NetNS, mtu)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errNoCNIConfig, err)
	}
	return nil
}

// writeConflist replaces the configuration file atomically, and only if our plugin's entry
// changes.
func (c CNIConfig) writeConflist(netns string, mtu int) error {
	if len(c.Ranges) == 0 {
		return errors.New("write network configuration: no pod CIDRs")
	}
	own, err := c.renderPlugin(mtu)
	if err != nil {
		return err
	}
	path := filepath.Join(c.Dir, conflistName)
	have, readErr := os.ReadFile(path)
	list, changed := c.mergePlugin(have, own)
	if !changed {
		return nil
	}
	want, err := json.MarshalIndent(list, "", "  ")
	if err != nil {
		return fmt.Errorf("encode network configuration: %w", err)
	}
	if errors.Is(readErr, fs.ErrNotExist) { // the runtime has told another plugin of our pods that have ended since
		if err := ns.Do(netns, func() error { return cni.ReleaseUnlinked(c.DataDir) }); err != nil {
			return err
		}
	}
	if err := errors.Join(os.MkdirAll(c.Dir, 0o755), atomicfile.Write(path, append(want, '\n'), 0o600)); err != nil {
		return fmt.Errorf("write network configuration: %w", err)
	}
	return nil
}

// mergePlugin returns the configuration in file with own as our plugin's entry. The rest
// stays: chained plugins, as Istio's and Linkerd's, add themselves to the file.
func (c CNIConfig) mergePlugin(file []byte, own map[string]any) (list map[string]any, changed bool) {
	if json.Unmarshal(file, &list) == nil {
		plugins, _ := list["plugins"].([]any)
		for i, p := range plugins {
			if have, _ := p.(map[string]any); have["type"] == own["type"] {
				plugins[i] = own
				return list, !reflect.DeepEqual(have, own)
			}
		}
	}
	return map[string]any{"cniVersion": cmp.Or(c.Version, "1.1.0"), "name": "skein", "plugins": []any{own}}, true
}

// renderPlugin returns our plugin's entry, as package json decodes it.
func (c CNIConfig) renderPlugin(mtu int) (map[string]any, error) {
	plugin := cni.Conf{Ranges: c.Ranges, DataDir: c.DataDir, MTU: mtu}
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
	return fields, nil
}

// RemoveCNIConfig removes what a [Network] has written to dir.
func RemoveCNIConfig(dir string) error {
	if err := os.Remove(filepath.Join(dir, conflistName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove own network configuration: %w", err)
	}
	return nil
}

// findForeignConfig returns the name of the first configuration of another pod network.
func (c CNIConfig) findForeignConfig() (string, error) {
	es, err := os.ReadDir(c.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("list network configurations: %w", err)
	}
	for _, e := range es {
		known := slices.Contains([]string{".conf", ".conflist", ".json"}, filepath.Ext(e.Name()))
		if !known || e.Name() == conflistName {
			continue
		}
		// What cannot be read is no network for the runtime either.
		if file, err := os.ReadFile(filepath.Join(c.Dir, e.Name())); err == nil && c.isOtherPodNetwork(e.Name(), file) {
			return e.Name(), nil
		}
	}
	return "", nil
}

// isOtherPodNetwork reports whether a configuration is meant to connect pods in place of
// ours. Those are not that lead to our plugin, and those that podman and nerdctl keep for
// their own containers, unless the runtime, which takes the first by name, would use them.
func (c CNIConfig) isOtherPodNetwork(name string, file []byte) bool {
	type plugin struct {
		Type    string `json:"type"`
		Bridge  string `json:"bridge"`
		DataDir string `json:"dataDir"`
	}
	var conf struct {
		plugin

		Plugins   []plugin `json:"plugins"`
		NerdctlID string   `json:"nerdctlID"`
	}
	if !json.Valid(file) {
		return false // it is still being written
	}
	_ = json.Unmarshal(file, &conf) // a field of another type stays empty
	first := conf.plugin
	if len(conf.Plugins) > 0 {
		first = conf.Plugins[0]
	}
	if strings.HasPrefix(first.Type, "multus") || first.DataDir == c.DataDir {
		return false
	}
	ofContainers := conf.NerdctlID != "" || strings.HasPrefix(name, "nerdctl-") ||
		strings.Contains(name, "podman") || strings.HasPrefix(first.Bridge, "cni-podman")
	return !ofContainers || name < conflistName
}
