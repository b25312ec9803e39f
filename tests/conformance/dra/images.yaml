# The images of upstream's tests [DRA], by the names that these have for them. Their driver runs in
# the test; hostpathplugin only passes its sockets on. ../storage has the same image.
- name: registry.k8s.io/sig-storage/hostpathplugin:v1.17.1
  programs: {hostpathplugin: csidriver}
  entrypoint: [/hostpathplugin]
- name: registry.k8s.io/e2e-test-images/sample-device-plugin:1.8.0
  programs: {sampledeviceplugin: sample-device-plugin}
  entrypoint: [/sampledeviceplugin, -alsologtostderr]
