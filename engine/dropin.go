package engine

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	runcoptions "github.com/containerd/containerd/api/types/runc/options"
	"github.com/pelletier/go-toml/v2"
	"k8s.io/apimachinery/pkg/util/validation"
)

// Everything here decides; handlers.go reads the files and looks for the programs.

const (
	// ownHandler is the handler that every peer has. No drop-in changes it.
	ownHandler = "runc"
	runcShim   = "io.containerd.runc.v2"
	// The plugin that has the handlers: in version 2 of containerd's configuration, and since version 3.
	criPluginV2 = "io.containerd.grpc.v1.cri"
	criPlugin   = "io.containerd.cri.v1.runtime"
)

// handler is a runtime under the name by which RuntimeClasses ask for it. It has those of
// containerd's settings with which containerd starts, whatever becomes of the machine's files.
type handler struct {
	Type                 string         `toml:"runtime_type"`
	Path                 string         `toml:"runtime_path,omitempty"`
	PodAnnotations       []string       `toml:"pod_annotations,omitempty"`
	ContainerAnnotations []string       `toml:"container_annotations,omitempty"`
	NoHostDevices        bool           `toml:"privileged_without_host_devices,omitempty"`
	AllDevicesAllowed    bool           `toml:"privileged_without_host_devices_all_devices_allowed,omitempty"`
	Snapshotter          string         `toml:"snapshotter,omitempty"`
	Sandboxer            string         `toml:"sandboxer,omitempty"`
	Options              map[string]any `toml:"options,omitempty"`
}

// handlerSet is the part of containerd's configuration that drop-ins may write.
type handlerSet struct {
	Default  string             `toml:"default_runtime_name,omitempty"` // for pods without a RuntimeClass; "": ownHandler
	Handlers map[string]handler `toml:"runtimes,omitempty"`
}

// dropIn is what a file says.
type dropIn struct {
	handlerSet

	refused []error  // handlers that cannot be used
	ignored []string // the keys of all other settings
}

// parseDropIn reads a file in the form of containerd's configuration, of version 2 or later.
// The plugin's name tells the version, for the drop-ins of some installers do not.
func parseDropIn(text []byte, s containerdSettings) (dropIn, error) {
	d := dropIn{handlerSet: handlerSet{Handlers: map[string]handler{}}}
	var tree map[string]any
	if err := toml.Unmarshal(text, &tree); err != nil {
		return d, addLine(err)
	}
	delete(tree, "version")
	for _, plugin := range []string{criPluginV2, criPlugin} {
		section := findTable(tree, "plugins", plugin, "containerd")
		if name, ok := section["default_runtime_name"].(string); ok {
			d.Default = name
			delete(section, "default_runtime_name")
		}
		runtimes := findTable(section, "runtimes")
		for _, name := range slices.Sorted(maps.Keys(runtimes)) {
			if name == ownHandler {
				continue
			}
			if h, err := parseHandler(name, findTable(runtimes, name), s); err != nil {
				d.refused = append(d.refused, fmt.Errorf("handler %s: %w", name, err))
			} else {
				d.Handlers[name] = h
			}
			delete(runtimes, name)
		}
	}
	d.ignored = listKeys(tree, "")
	if len(d.Handlers)+len(d.refused) == 0 && d.Default == "" && len(d.ignored) > 0 {
		return d, errors.New("it defines no runtime handler, and other settings in a drop-in are ignored")
	}
	return d, nil
}

// findTable returns the table at a path of keys, nil if there is none.
func findTable(table map[string]any, path ...string) map[string]any {
	for _, key := range path {
		table, _ = table[key].(map[string]any)
	}
	return table
}

// listKeys returns the paths of all values below a table, sorted.
func listKeys(table map[string]any, prefix string) (keys []string) {
	for _, key := range slices.Sorted(maps.Keys(table)) {
		if below, ok := table[key].(map[string]any); ok {
			keys = append(keys, listKeys(below, prefix+key+".")...)
		} else {
			keys = append(keys, prefix+key)
		}
	}
	return keys
}

// parseHandler checks a handler's table and completes it for this peer.
func parseHandler(name string, table map[string]any, s containerdSettings) (handler, error) {
	var h handler
	if errs := validation.IsDNS1123Label(name); len(errs) > 0 {
		return h, errors.New("a RuntimeClass cannot refer to it: the name must be a DNS label")
	}
	if mode, ok := table["sandbox_mode"]; ok { // its name in version 2
		table["sandboxer"] = mode
		delete(table, "sandbox_mode")
	}
	// Installers copy all of containerd's defaults into their handlers.
	maps.DeleteFunc(table, func(_ string, value any) bool {
		list, isList := value.([]any)
		return isList && len(list) == 0 || reflect.ValueOf(value).IsZero()
	})
	if err := convertTable(table, &h); err != nil {
		return h, err
	}
	switch {
	case h.Type == "":
		return h, errors.New("runtime_type is missing")
	case h.AllDevicesAllowed && !h.NoHostDevices:
		return h, errors.New("privileged_without_host_devices_all_devices_allowed needs privileged_without_host_devices")
	case !slices.Contains([]string{"", snapshotter, "native"}, h.Snapshotter):
		return h, fmt.Errorf("snapshotter %s: the embedded containerd has %s and native", h.Snapshotter, snapshotter)
	case !slices.Contains([]string{"", "podsandbox", "shim"}, h.Sandboxer):
		return h, fmt.Errorf("sandboxer %s: the embedded containerd has podsandbox and shim", h.Sandboxer)
	case h.Type == runcShim:
		return h, h.completeRuncOptions(name, s)
	}
	return h, nil
}

// convertTable decodes a table into a struct, which must have a field for each of its keys.
func convertTable(table map[string]any, into any) error {
	text, err := toml.Marshal(table)
	if err != nil {
		return err
	}
	err = toml.NewDecoder(strings.NewReader(string(text))).DisallowUnknownFields().Decode(into)
	if unknown, ok := errors.AsType[*toml.StrictMissingError](err); ok {
		return fmt.Errorf("%s is not supported", strings.Join(unknown.Errors[0].Key(), "."))
	}
	return err
}

// completeRuncOptions gives a program with runc's command line a state directory of this peer's.
// SystemdCgroup, which installers copy from the machine's containerd, goes: the kubelet makes
// the cgroups itself.
func (h *handler) completeRuncOptions(name string, s containerdSettings) error {
	maps.DeleteFunc(h.Options, func(key string, value any) bool {
		return strings.EqualFold(key, "SystemdCgroup") || reflect.ValueOf(value).IsZero()
	})
	var given runcoptions.Options
	if err := convertTable(h.Options, &given); err != nil {
		return fmt.Errorf("options: %w", err)
	}
	if h.Options == nil {
		h.Options = map[string]any{}
	}
	h.Options["BinaryName"], h.Options["Root"] = cmp.Or(given.BinaryName, s.Runc), cmp.Or(given.Root, s.RuncRoot+"-"+name)
	return nil
}

// listCommands returns the commands by which containerd asks the handler's programs for their
// features when it starts. A program without a directory is searched in containerd's PATH.
func (h handler) listCommands() [][]string {
	shim := cmp.Or(h.Path, h.Type)
	if words := strings.Split(shim, "."); !filepath.IsAbs(shim) && len(words) > 1 {
		shim = "containerd-shim-" + strings.Join(words[len(words)-2:], "-")
	}
	commands := [][]string{{shim, "-info"}}
	if program, ok := h.Options["BinaryName"].(string); ok && h.Type == runcShim {
		commands = append(commands, []string{program, "features"})
	}
	return commands
}

// renderHandlers returns the file that containerd's configuration imports; nil for an empty set.
func renderHandlers(set handlerSet) ([]byte, error) {
	if len(set.Handlers) == 0 {
		return nil, nil
	}
	text, err := toml.Marshal(map[string]any{"version": configVersion, "plugins": map[string]any{criPlugin: map[string]any{"containerd": set}}})
	if err != nil {
		return nil, fmt.Errorf("encode runtime handlers: %w", err)
	}
	return text, nil
}
