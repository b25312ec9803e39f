# The images of upstream's tests "CSI Mock", by the names that these have for them. The
# programs are of the versions in tests/ecosystem/csi.
- name: registry.k8s.io/sig-storage/csi-attacher:v4.12.0
  programs: {csi-attacher: csi-attacher}
  entrypoint: [/csi-attacher]
- name: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.17.0
  programs: {csi-node-driver-registrar: csi-node-driver-registrar}
  entrypoint: [/csi-node-driver-registrar]
- name: registry.k8s.io/sig-storage/csi-provisioner:v6.3.0
  programs: {csi-provisioner: csi-provisioner}
  entrypoint: [/csi-provisioner]
- name: registry.k8s.io/sig-storage/csi-resizer:v2.2.0
  programs: {csi-resizer: csi-resizer}
  entrypoint: [/csi-resizer]
- name: registry.k8s.io/sig-storage/csi-snapshotter:v8.6.0
  programs: {csi-snapshotter: csi-snapshotter}
  entrypoint: [/csi-snapshotter]
- name: registry.k8s.io/sig-storage/snapshot-controller:v8.6.0
  programs: {snapshot-controller: snapshot-controller}
  entrypoint: [/snapshot-controller]
- name: registry.k8s.io/sig-storage/hostpathplugin:v1.17.1
  programs: {hostpathplugin: csidriver}
  entrypoint: [/hostpathplugin]
- name: registry.k8s.io/e2e-test-images/busybox:1.36.1-1
- name: registry.k8s.io/sig-storage/livenessprobe:v2.19.0
  programs: {livenessprobe: livenessprobe}
  entrypoint: [/livenessprobe]
