# Imaginary accelerators on the node NODE: two of a device plugin, two of a DRA driver, and a pod
# for each. SHARED is a directory that has the program ../accelerator.
apiVersion: v1
kind: Namespace
metadata: { name: accelerators }
---
apiVersion: v1
kind: ServiceAccount
metadata: { name: driver, namespace: accelerators }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: accelerators }
rules:
  - { apiGroups: [resource.k8s.io], resources: [resourceslices], verbs: [create] }
  - { apiGroups: [resource.k8s.io], resources: [resourceclaims], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: accelerators }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: accelerators }
subjects: [{ kind: ServiceAccount, name: driver, namespace: accelerators }]
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: { name: accelerator }
spec:
  selectors: [{ cel: { expression: 'device.driver == "accelerator.example.test"' } }]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: { name: accelerator, namespace: accelerators }
spec:
  spec:
    devices:
      requests: [{ name: one, exactly: { deviceClassName: accelerator } }]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: plugins, namespace: accelerators }
spec:
  selector: { matchLabels: { app: plugins } }
  template:
    metadata: { labels: { app: plugins } }
    spec:
      nodeSelector: { kubernetes.io/hostname: NODE }
      serviceAccountName: driver
      terminationGracePeriodSeconds: 1
      containers:
        - name: plugin
          image: skein.dev/examples/busybox:1
          command: [SHARED/accelerator, plugin, NODE, SHARED]
          volumeMounts:
            - { name: shared, mountPath: SHARED }
            - { name: plugins, mountPath: /var/lib/kubelet/device-plugins }
        - name: driver
          image: skein.dev/examples/busybox:1
          command: [SHARED/accelerator, driver, NODE, SHARED]
          volumeMounts:
            - { name: shared, mountPath: SHARED }
            - { name: registry, mountPath: /var/lib/kubelet/plugins_registry }
            - { name: cdi, mountPath: /var/run/cdi }
      volumes:
        - { name: shared, hostPath: { path: SHARED, type: Directory } }
        - { name: plugins, hostPath: { path: /var/lib/kubelet/device-plugins, type: Directory } }
        - { name: registry, hostPath: { path: /var/lib/kubelet/plugins_registry, type: Directory } }
        - { name: cdi, hostPath: { path: /var/run/cdi, type: DirectoryOrCreate } }
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: counted, namespace: accelerators }
spec:
  replicas: 2
  selector: { matchLabels: { uses: counted } }
  template:
    metadata: { labels: { uses: counted } }
    spec:
      tolerations: [{ operator: Exists }] # it stays while its machine restarts
      terminationGracePeriodSeconds: 1
      containers:
        - name: c
          image: skein.dev/examples/busybox:1
          command: [/shared/accelerator, use, /shared]
          resources: { limits: { example.test/accelerator: 1 } }
          volumeMounts: [{ name: shared, mountPath: /shared }]
      volumes: [{ name: shared, hostPath: { path: SHARED, type: Directory } }]
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: claimed, namespace: accelerators }
spec:
  replicas: 2
  selector: { matchLabels: { uses: claimed } }
  template:
    metadata: { labels: { uses: claimed } }
    spec:
      tolerations: [{ operator: Exists }] # it stays while its machine restarts
      terminationGracePeriodSeconds: 1
      resourceClaims: [{ name: device, resourceClaimTemplateName: accelerator }]
      containers:
        - name: c
          image: skein.dev/examples/busybox:1
          command: [/shared/accelerator, use, /shared]
          resources: { claims: [{ name: device }] }
          volumeMounts: [{ name: shared, mountPath: /shared }]
      volumes: [{ name: shared, hostPath: { path: SHARED, type: Directory } }]
