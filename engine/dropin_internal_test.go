package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"skein.dev/skein/api/hint"
)

func TestDropInsAreReadAsTheirMakersWriteThem(t *testing.T) {
	s := containerdSettings{Runc: "/own/runc", RuncRoot: "/state/runc"}
	for maker, row := range map[string]struct {
		text     string
		want     handlerSet
		commands string
		ignored  []string
	}{
		"gVisor, version 2": {
			text: `version = 2
[plugins."io.containerd.runtime.v1.linux"]
  shim_debug = true
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runsc]
  runtime_type = "io.containerd.runsc.v1"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runsc.options]
  TypeUrl = "io.containerd.runsc.v1.options"
  ConfigPath = "/etc/containerd/runsc.toml"`,
			want: handlerSet{Handlers: map[string]handler{"runsc": {
				Type: "io.containerd.runsc.v1", Options: map[string]any{"TypeUrl": "io.containerd.runsc.v1.options", "ConfigPath": "/etc/containerd/runsc.toml"},
			}}},
			commands: "[[containerd-shim-runsc-v1 -info]]",
			ignored:  []string{"plugins.io.containerd.grpc.v1.cri.containerd.runtimes.runc.runtime_type", "plugins.io.containerd.runtime.v1.linux.shim_debug"},
		},
		"Kata, which names no version": {
			text: `[plugins."io.containerd.cri.v1.runtime".containerd.runtimes.kata-qemu]
runtime_type = "io.containerd.kata-qemu.v2"
runtime_path = "/opt/kata/bin/containerd-shim-kata-v2"
privileged_without_host_devices = true
pod_annotations = ["io.katacontainers.*"]
[plugins."io.containerd.cri.v1.runtime".containerd.runtimes.kata-qemu.options]
ConfigPath = "/opt/kata/qemu.toml"`,
			want: handlerSet{Handlers: map[string]handler{"kata-qemu": {
				Type: "io.containerd.kata-qemu.v2", Path: "/opt/kata/bin/containerd-shim-kata-v2", NoHostDevices: true,
				PodAnnotations: []string{"io.katacontainers.*"}, Options: map[string]any{"ConfigPath": "/opt/kata/qemu.toml"},
			}}},
			commands: "[[/opt/kata/bin/containerd-shim-kata-v2 -info]]",
		},
		"nvidia, which copies the defaults and the machine's cgroup driver": {
			text: `version = 3
[plugins."io.containerd.cri.v1.runtime".containerd]
  default_runtime_name = "nvidia"
[plugins."io.containerd.cri.v1.runtime".containerd.runtimes.nvidia]
  base_runtime_spec = ""
  cni_max_conf_num = 0
  container_annotations = []
  privileged_without_host_devices = false
  runtime_engine = ""
  runtime_type = "io.containerd.runc.v2"
  sandbox_mode = "podsandbox"
  options = {BinaryName = "/usr/bin/nvidia-container-runtime", CriuPath = "", Root = "", SystemdCgroup = true}`,
			want: handlerSet{Default: "nvidia", Handlers: map[string]handler{"nvidia": {
				Type: runcShim, Sandboxer: "podsandbox", Options: map[string]any{"BinaryName": "/usr/bin/nvidia-container-runtime", "Root": "/state/runc-nvidia"},
			}}},
			commands: "[[containerd-shim-runc-v2 -info] [/usr/bin/nvidia-container-runtime features]]",
		},
	} {
		t.Run(maker, func(t *testing.T) {
			d, err := parseDropIn([]byte(row.text), s)
			if err != nil || d.refused != nil {
				t.Fatal(err, d.refused)
			}
			if diff := cmp.Diff(row.want, d.handlerSet) + cmp.Diff(row.ignored, d.ignored); diff != "" {
				t.Error(diff)
			}
			for _, h := range d.Handlers {
				if got := fmt.Sprint(h.listCommands()); got != row.commands {
					t.Errorf("its commands are %s, want %s", got, row.commands)
				}
			}
			text, err := renderHandlers(d.handlerSet)
			if err != nil {
				t.Fatal(err)
			}
			if again, err := parseDropIn(text, s); err != nil || !cmp.Equal(again.handlerSet, d.handlerSet) {
				t.Errorf("what containerd is given reads back as %+v, %v", again, err)
			}
		})
	}
}

func TestAHandlerWithWhichContainerdMightNotStartIsRefused(t *testing.T) {
	for table, want := range map[string]string{
		`a = {}`:                        "runtime_type is missing",
		`a = 5`:                         "runtime_type is missing",
		`a = {runtime_type = 5}`:        "cannot decode",
		`A_b = {runtime_type = "x.v1"}`: "DNS label",
		`a = {runtime_type = "x.v1", base_runtime_spec = "/none"}`:                                "base_runtime_spec is not supported",
		`a = {runtime_type = "x.v1", snapshotter = "devmapper"}`:                                  "snapshotter devmapper",
		`a = {runtime_type = "x.v1", privileged_without_host_devices_all_devices_allowed = true}`: "needs",
		`a = {runtime_type = "io.containerd.runc.v2", options = {BinaryName = 1}}`:                "options",
	} {
		d, err := parseDropIn([]byte("[plugins.'"+criPlugin+"'.containerd.runtimes]\n"+table), containerdSettings{})
		if err != nil || len(d.Handlers) > 0 || !strings.Contains(fmt.Sprint(d.refused), want) {
			t.Errorf("%s: got %+v, %v; want it refused with %q", table, d, err, want)
		}
	}
	if _, err := parseDropIn([]byte("[debug]\nlevel = 'debug'"), containerdSettings{}); err == nil {
		t.Error("a file of which nothing is taken is not refused")
	}
}

func TestAnExternalRuntimeTellsWhereItLooksForTheNetwork(t *testing.T) {
	e, err := New(Config{Endpoint: "/run/other.sock"})
	if err != nil {
		t.Fatal(err)
	}
	const runc = `"containerd":{"defaultRuntimeName":"runc","runtimes":{"runc":{"options":{"SystemdCgroup":%t}}}}`
	for rule, row := range map[string]struct {
		config, dir, hint string
		loopback          bool
	}{
		"containerd 1.6":     {fmt.Sprintf(`{`+runc+`,"cni":{"binDir":"/usr/lib/cni","confDir":"/etc/cni/net.d/"}}`, false), "/usr/lib/cni", "", true},
		"containerd 2":       {fmt.Sprintf(`{`+runc+`,"cni":{"binDirs":["/a","/b"],"useInternalLoopback":true}}`, false), "/a", "", false},
		"another runtime":    {`{"sandboxImage":"pause"}`, defaultPluginDir, "", false},
		"cgroups by systemd": {fmt.Sprintf(`{`+runc+`}`, true), defaultPluginDir, "SystemdCgroup = false", true},
		"another directory":  {fmt.Sprintf(`{`+runc+`,"cni":{"confDir":"/x"}}`, false), defaultPluginDir, "--cni-conf-dir /x", true},
	} {
		s, _ := parseSettings(row.config)
		err := e.judgeSettings(s)
		if s.pluginDirs[0] != row.dir || s.needsLoopback != row.loopback || (err == nil) != (row.hint == "") || !strings.Contains(fmt.Sprint(hint.Of(err)), row.hint) {
			t.Errorf("%s: got %+v, %v", rule, s, err)
		}
	}
}
