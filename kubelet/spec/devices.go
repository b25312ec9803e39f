package spec

import (
	"maps"
	"slices"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"
)

// DeviceEdits is what device plugins and DRA drivers want a container to have.
type DeviceEdits = pluginapi.ContainerAllocateResponse

// addDeviceEnv adds the variables of devices. What the pod says has priority, here and in
// addDeviceFiles.
func (e *Env) addDeviceEnv(edits *DeviceEdits) {
	for _, name := range slices.Sorted(maps.Keys(edits.GetEnvs())) {
		if _, ok := e.values[name]; !ok {
			e.setVar(name, edits.Envs[name])
		}
	}
}

// addDeviceFiles adds the mounts, device files, CDI devices and annotations of devices. Several
// plugins may name the same path; the first one counts.
func addDeviceFiles(cfg *runtimeapi.ContainerConfig, edits *DeviceEdits) {
	for _, m := range edits.GetMounts() {
		if !slices.ContainsFunc(cfg.Mounts, func(o *runtimeapi.Mount) bool { return o.ContainerPath == m.ContainerPath }) {
			cfg.Mounts = append(cfg.Mounts, &runtimeapi.Mount{ContainerPath: m.ContainerPath, HostPath: m.HostPath, Readonly: m.ReadOnly})
		}
	}
	for _, d := range edits.GetDevices() {
		if !slices.ContainsFunc(cfg.Devices, func(o *runtimeapi.Device) bool { return o.ContainerPath == d.ContainerPath }) {
			cfg.Devices = append(cfg.Devices, &runtimeapi.Device{ContainerPath: d.ContainerPath, HostPath: d.HostPath, Permissions: d.Permissions})
		}
	}
	for _, d := range edits.GetCdiDevices() {
		if !slices.ContainsFunc(cfg.CDIDevices, func(o *runtimeapi.CDIDevice) bool { return o.Name == d.Name }) {
			cfg.CDIDevices = append(cfg.CDIDevices, &runtimeapi.CDIDevice{Name: d.Name})
		}
	}
	for name, value := range edits.GetAnnotations() {
		if _, ok := cfg.Annotations[name]; !ok {
			cfg.Annotations[name] = value
		}
	}
}
