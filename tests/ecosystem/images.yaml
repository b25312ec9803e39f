# The images of this test: Debian's packages, and programs built from their
# modules, on busybox. tests/conformance/images makes them.
- name: skein.dev/ecosystem/postgresql:15
  packages: [postgresql-15, postgresql-client-15, tzdata]
  users: ["postgres:x:1001:0::/var/lib/postgresql:/bin/sh"]
  entrypoint: [/usr/lib/postgresql/15/bin/postgres]
  user: "1001"
- name: skein.dev/ecosystem/redis:7
  packages: [redis-server, redis-tools]
  entrypoint: [/usr/bin/redis-server]
  user: "1001"
- name: skein.dev/ecosystem/rsyslog:8
  packages: [rsyslog]
  entrypoint: [/usr/sbin/rsyslogd, -n]
- name: registry.k8s.io/kube-state-metrics/kube-state-metrics:v2.20.0
  programs: {kube-state-metrics: kube-state-metrics}
  entrypoint: [/kube-state-metrics]
  user: "65534"
- name: skein.dev/ecosystem/cert-manager-controller:v1.21.3
  programs: {cert-manager: cert-manager}
  entrypoint: [/cert-manager, controller]
  user: "1000"
- name: skein.dev/ecosystem/cert-manager-webhook:v1.21.3
  programs: {cert-manager: cert-manager}
  entrypoint: [/cert-manager, webhook]
  user: "1000"
- name: skein.dev/ecosystem/cert-manager-cainjector:v1.21.3
  programs: {cert-manager: cert-manager}
  entrypoint: [/cert-manager, cainjector]
  user: "1000"
# The tag that metrics-server's chart is given: its own one is that of the release before.
- name: registry.k8s.io/metrics-server/metrics-server:v0.8.1
  programs: {metrics-server: metrics-server}
  entrypoint: [/metrics-server]
  user: "1000"
- name: skein.dev/ecosystem/prometheus:0.316.0
  programs: {bin/prometheus: prometheus}
  entrypoint: [/bin/prometheus]
  user: "65534"
- name: skein.dev/ecosystem/node-exporter:1.5
  packages: [prometheus-node-exporter]
  entrypoint: [/usr/bin/prometheus-node-exporter]
  user: "65534"
# Version 8.7.1, by the name that its own manifests have.
- name: registry.k8s.io/sig-storage/snapshot-controller:v8.6.0
  programs: {snapshot-controller: snapshot-controller}
  entrypoint: [/snapshot-controller]
- name: skein.dev/ecosystem/cert-manager-csi-driver:v0.16.1
  programs: {cert-manager-csi-driver: cmd}
  entrypoint: [/cert-manager-csi-driver]
- name: skein.dev/ecosystem/csi-livenessprobe:v2
  programs: {livenessprobe: livenessprobe}
  entrypoint: [/livenessprobe]
- name: skein.dev/ecosystem/csi-node-driver-registrar:v2
  programs: {csi-node-driver-registrar: csi-node-driver-registrar}
  entrypoint: [/csi-node-driver-registrar]
- name: skein.dev/ecosystem/csi-attacher:v4
  programs: {csi-attacher: csi-attacher}
  entrypoint: [/csi-attacher]
- name: skein.dev/ecosystem/csi-provisioner:v6
  programs: {csi-provisioner: csi-provisioner}
  entrypoint: [/csi-provisioner]
- name: skein.dev/ecosystem/csi-resizer:v2
  programs: {csi-resizer: csi-resizer}
  entrypoint: [/csi-resizer]
- name: skein.dev/ecosystem/csi-snapshotter:v8
  programs: {csi-snapshotter: csi-snapshotter}
  entrypoint: [/csi-snapshotter]
- name: skein.dev/ecosystem/csi-driver:v1
  programs: {csidriver: csidriver}
  entrypoint: [/csidriver, --enable-attach]
