# tests/conformance/images makes this image, for TestFlannel in tests/e2e.
- name: skein.dev/tests/flannel:1
  packages: [nftables, iptables, containernetworking-plugins]
  programs: {flanneld: flanneld}
