# The images of these tests, by the names that the suite's manifests have.
# tests/conformance/images makes them.
- name: registry.k8s.io/gateway-api/echo-basic:v1.5.1
  programs: {echo-basic: echo-basic}
  entrypoint: [/echo-basic]
- name: registry.k8s.io/gateway-api/echo-basic:v1.6.0-dev.2
  programs: {echo-basic: echo-basic}
  entrypoint: [/echo-basic]
- name: registry.k8s.io/gateway-api/echo-basic:v1.6.0-dev.3
  programs: {echo-basic: echo-basic}
  entrypoint: [/echo-basic]
- name: registry.k8s.io/coredns/coredns:v1.12.2
  programs: {coredns: coredns}
  entrypoint: [/coredns]
- name: skein.dev/gateway/backend:1
  programs: {backend: backend}
  entrypoint: [/backend]
