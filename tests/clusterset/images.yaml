# The images of these tests, by the names that the suite's pods have, of Debian's packages.
# tests/conformance/images makes them.
- name: alpine/socat:1.7.4.4
  packages: [dash, socat]
- name: nicolaka/netshoot:v0.15
  packages: [dash, bind9-dnsutils, netcat-openbsd, iperf3, curl]
