# The image of upstream's tests [Feature:HPA], by the name that these have for it.
- name: registry.k8s.io/e2e-test-images/resource-consumer:1.14
  packages: [stress]
  programs: {consumer: resource-consumer, consume-cpu/consume-cpu: consume-cpu}
  entrypoint: [/consumer]
