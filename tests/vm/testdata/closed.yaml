apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec:
  podSelector: {matchLabels: {closed: "yes"}}
  policyTypes: [Ingress]
---
apiVersion: v1
kind: Pod
metadata: {name: late, labels: {closed: "yes"}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - {name: late, image: "skein.dev/examples/busybox:1", command: [sleep, infinity]}
