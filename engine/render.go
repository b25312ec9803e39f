package engine

import (
	"fmt"
	"strings"
)

// containerdSettings are the values in which the configurations of two peers
// differ.
type containerdSettings struct {
	Root, State      string
	Socket           string
	ShimSockets      string
	RuncRoot, Runc   string
	Handlers         string // the file of further runtime handlers; may be missing
	Temp             string
	PauseImage       string
	RegistryHosts    string
	CNIBinDirs       []string
	CNIConfDir       string
	RestrictOOMScore bool
	DisableAppArmor  bool // in a user namespace, where profiles may not be loaded
	PodSysctls       bool // pods may use low ports and ping without capabilities
}

// configVersion is the version of containerd's configuration that is written.
const configVersion = 4

// renderConfig returns containerd's configuration, in TOML. It is pure.
//
// Every path is set: the defaults below /run and /var are shared by all
// containerds of a machine (the NRI socket, the mounts of network namespaces,
// the debug socket), and several peers may run on one.
func renderConfig(s containerdSettings) string {
	var b strings.Builder
	line := func(indent int, format string, args ...any) {
		fmt.Fprintf(&b, strings.Repeat("  ", indent)+format+"\n", args...)
	}
	line(0, "version = %d", configVersion)
	line(0, "root = %s", quoteTOML(s.Root))
	line(0, "state = %s", quoteTOML(s.State))
	line(0, "temp = %s", quoteTOML(s.Temp))
	line(0, "imports = [%s]", quoteTOML(strings.TrimSuffix(s.Handlers, ".toml")+"*.toml")) // a pattern need not match
	line(0, "disabled_plugins = []")
	line(0, "[plugins]")
	line(1, "[plugins.'io.containerd.server.v1.grpc']")
	line(2, "address = %s", quoteTOML(s.Socket))
	line(1, "[plugins.'io.containerd.server.v1.ttrpc']")
	line(2, "address = %s", quoteTOML(s.Socket+".ttrpc"))
	line(1, "[plugins.'io.containerd.server.v1.debug']")
	line(2, "address = %s", quoteTOML(s.State+"/debug.sock"))
	line(1, "[plugins.'io.containerd.shim.v1.manager']")
	line(2, "env = []")
	line(2, "socket_dir = %s", quoteTOML(s.ShimSockets))
	line(1, "[plugins.'io.containerd.nri.v1.nri']")
	line(2, "disable = true")
	renderImages(line, s)
	renderRuntime(line, s)
	return b.String()
}

// writeLine writes a line of the configuration with an indentation.
type writeLine func(indent int, format string, args ...any)

// renderImages writes the settings of the image service.
//
// By default containerd syncs its record of an unpacked layer but not the layer's files, so a
// power cut leaves empty files that no later pull replaces. The diff service unpacks imports and
// images from other peers. Pulls use it only if they are local: the transfer service cannot sync.
func renderImages(line writeLine, s containerdSettings) {
	line(1, "[plugins.'io.containerd.service.v1.diff-service']")
	line(2, "sync_fs = true")
	line(1, "[plugins.'io.containerd.cri.v1.images']")
	line(2, "use_local_image_pull = true")
	line(2, "image_pull_with_sync_fs = true")
	line(2, "snapshotter = %s", quoteTOML(snapshotter))
	line(2, "stats_collect_period = 60 # walks the snapshots, and no one evicts by image disk use yet")
	line(2, "[plugins.'io.containerd.cri.v1.images'.pinned_images]")
	line(3, "sandbox = %s", quoteTOML(s.PauseImage))
	line(2, "[plugins.'io.containerd.cri.v1.images'.registry]")
	line(3, "config_path = %s", quoteTOML(s.RegistryHosts))
}

// renderRuntime writes the settings of the runtime service.
func renderRuntime(line writeLine, s containerdSettings) {
	line(1, "[plugins.'io.containerd.cri.v1.runtime']")
	line(2, "restrict_oom_score_adj = %t", s.RestrictOOMScore)
	line(2, "disable_apparmor = %t", s.DisableAppArmor)
	line(2, "disable_hugetlb_controller = false")
	line(2, "netns_mounts_under_state_dir = true")
	line(2, "enable_unprivileged_ports = %t", s.PodSysctls)
	line(2, "enable_unprivileged_icmp = %t", s.PodSysctls)
	line(2, "stats_collect_period = '10s' # containerd's 1s is a third of its idle CPU")
	line(2, "[plugins.'io.containerd.cri.v1.runtime'.cni]")
	line(3, "bin_dirs = [%s]", joinQuoted(s.CNIBinDirs))
	line(3, "conf_dir = %s", quoteTOML(s.CNIConfDir))
	line(3, "use_internal_loopback = true")
	line(2, "[plugins.'io.containerd.cri.v1.runtime'.containerd]")
	line(3, "default_runtime_name = 'runc'")
	line(3, "[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc]")
	line(4, "runtime_type = 'io.containerd.runc.v2'")
	line(4, "[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc.options]")
	line(5, "BinaryName = %s", quoteTOML(s.Runc))
	line(5, "Root = %s", quoteTOML(s.RuncRoot))
}

// quoteTOML returns a TOML basic string. Paths come from flags, so quotes,
// backslashes and control characters must be escaped.
func quoteTOML(s string) string {
	var b strings.Builder
	b.WriteByte('"')
	for _, r := range s {
		switch {
		case r == '"' || r == '\\':
			b.WriteByte('\\')
			b.WriteRune(r)
		case r < 0x20 || r == 0x7f:
			fmt.Fprintf(&b, "\\u%04X", r)
		default:
			b.WriteRune(r)
		}
	}
	b.WriteByte('"')
	return b.String()
}

func joinQuoted(all []string) string {
	quoted := make([]string, len(all))
	for i, s := range all {
		quoted[i] = quoteTOML(s)
	}
	return strings.Join(quoted, ", ")
}
