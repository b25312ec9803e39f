# The shop's pods take requests from the Ingress, which come from machines, and from no pod:
#   kubectl -n shop exec intruder -- timeout 3 wget -qO- http://catalog
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: only-from-outside, namespace: shop }
spec:
  podSelector:
    matchLabels: { tier: web }
  ingress:
    - from:
        - ipBlock: { cidr: 198.18.0.0/24 } # the machines' network
        # Through a tunnel a machine has the first address of its Node's podCIDR. Then add for each:
        # - ipBlock: { cidr: 10.244.1.1/32 }
      ports: [{ port: http }]
---
apiVersion: v1
kind: Pod
metadata: { name: intruder, namespace: shop }
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: shell
      image: skein.dev/examples/busybox:1
      command: [sleep, infinity]
      resources:
        requests: { cpu: 1m, memory: 4Mi }
