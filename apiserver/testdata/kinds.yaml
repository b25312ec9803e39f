apiVersion: batch/v1
kind: CronJob
metadata: {name: base, labels: {a: b}}
spec:
  schedule: "*/5 * * * *"
  timeZone: Europe/Berlin
  startingDeadlineSeconds: 10
  concurrencyPolicy: Forbid
  suspend: true
  successfulJobsHistoryLimit: 2
  failedJobsHistoryLimit: 1
  jobTemplate:
    metadata: {labels: {a: b}}
    spec:
      parallelism: 2
      completions: 3
      backoffLimit: 3
      activeDeadlineSeconds: 100
      ttlSecondsAfterFinished: 5
      template:
        metadata: {labels: {a: b}}
        spec: {restartPolicy: OnFailure, containers: [{name: c, image: img, resources: {requests: {cpu: 1m}}}]}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: base}
spec:
  replicas: 2
  minReadySeconds: 3
  selector: {app: x}
  template:
    metadata: {labels: {app: x}, annotations: {k: v}}
    spec: {containers: [{name: c, image: "img:1", ports: [{containerPort: 80}]}], activeDeadlineSeconds: null}
---
apiVersion: v1
kind: PodTemplate
metadata: {name: base}
template:
  metadata: {labels: {app: x}}
  spec: {restartPolicy: Always, containers: [{name: c, image: "img:1", ports: [{containerPort: 80}]}]}
---
apiVersion: apps/v1
kind: ControllerRevision
metadata: {name: base, ownerReferences: [{apiVersion: apps/v1, kind: DaemonSet, name: d, uid: u, controller: true}]}
data: {spec: {a: b}}
revision: 3
---
apiVersion: v1
kind: LimitRange
metadata: {name: base}
spec:
  limits:
  - type: Container
    max: {cpu: "2", memory: 1Gi, example.com/x: "3"}
    min: {cpu: 100m, memory: 1Mi}
    default: {cpu: "1"}
    defaultRequest: {cpu: 500m, example.com/x: "3"}
    maxLimitRequestRatio: {cpu: "3"}
  - type: Pod
    max: {cpu: "2"}
    min: {cpu: "1"}
  - type: PersistentVolumeClaim
    min: {storage: 1Gi}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: base}
spec:
  hard: {pods: "10", requests.cpu: "2", limits.cpu: "4", requests.memory: 1Gi, limits.memory: 2Gi}
  scopes: [Terminating]
  scopeSelector:
    matchExpressions:
    - {scopeName: PriorityClass, operator: In, values: [high]}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: base, annotations: {volume.beta.kubernetes.io/storage-class: x}}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce, ReadOnlyMany]
  persistentVolumeReclaimPolicy: Retain
  storageClassName: slow
  volumeMode: Filesystem
  mountOptions: [ro]
  hostPath: {path: /data, type: Directory}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node]}]}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: base}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}, limits: {storage: 2Gi}}
  storageClassName: slow
  volumeMode: Block
  selector: {matchLabels: {a: b}}
  volumeName: pv1
  volumeAttributesClassName: gold
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: base}
spec:
  minReplicas: 1
  maxReplicas: 4
  scaleTargetRef: {kind: Deployment, apiVersion: apps/v1, name: d}
  metrics:
  - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}
  - {type: Pods, pods: {metric: {name: m}, target: {type: AverageValue, averageValue: 10}}}
  - {type: Object, object: {metric: {name: m}, describedObject: {kind: Service, name: s, apiVersion: v1}, target: {type: Value, value: 10}}}
  - {type: External, external: {metric: {name: m, selector: {matchLabels: {a: b}}}, target: {type: Value, value: 10}}}
  - {type: ContainerResource, containerResource: {container: c, name: memory, target: {type: AverageValue, averageValue: 10Mi}}}
  behavior:
    scaleUp: {stabilizationWindowSeconds: 3, selectPolicy: Max, policies: [{type: Pods, value: 4, periodSeconds: 15}], tolerance: "0.1"}
    scaleDown: {policies: [{type: Percent, value: 4, periodSeconds: 15}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: base}
spec:
  podSelector: {matchLabels: {a: b}}
  policyTypes: [Ingress, Egress]
  ingress:
  - ports: [{port: 80, endPort: 90, protocol: TCP}, {port: http}]
    from: [{podSelector: {matchLabels: {a: b}}}, {namespaceSelector: {matchExpressions: [{key: a, operator: In, values: [x]}]}}]
  egress:
  - ports: [{port: 53, protocol: UDP}]
    to: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: base, annotations: {kubernetes.io/ingress.class: nginx}}
spec:
  ingressClassName: nginx
  defaultBackend: {service: {name: s, port: {number: 80}}}
  tls: [{hosts: [a.example.com, "*.example.com"], secretName: tls}]
  rules:
  - host: a.example.com
    http:
      paths:
      - {path: /x, pathType: Prefix, backend: {service: {name: s, port: {name: http}}}}
      - {path: /y, pathType: ImplementationSpecific, backend: {resource: {apiGroup: x.io, kind: Foo, name: bar}}}
  - host: "*.example.com"
    http: {paths: [{path: /, pathType: Exact, backend: {service: {name: s, port: {number: 80}}}}]}
  - host: c.example.com
  - host: d.example.com
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: base}
spec: {controller: example.com/ingress, parameters: {apiGroup: x.io, kind: Foo, name: bar, scope: Namespace, namespace: ns}}
---
apiVersion: networking.k8s.io/v1
kind: IPAddress
metadata: {name: 10.1.2.3}
spec: {parentRef: {group: x.io, resource: services, namespace: default, name: foo}}
---
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata: {name: base}
spec: {cidrs: [10.96.0.0/12, "fd00::/112"]}
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: base}
handler: runc
overhead: {podFixed: {cpu: 100m, memory: 10Mi}}
scheduling: {nodeSelector: {a: b, beta.kubernetes.io/os: linux}, tolerations: [{key: a, operator: Equal, value: b, effect: NoSchedule, tolerationSeconds: null}, {key: b, operator: Exists}]}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: base}
spec:
  attachRequired: true
  podInfoOnMount: false
  fsGroupPolicy: File
  volumeLifecycleModes: [Persistent, Ephemeral]
  tokenRequests: [{audience: a, expirationSeconds: 3600}, {audience: b}]
  requiresRepublish: true
  storageCapacity: true
  nodeAllocatableUpdatePeriodSeconds: 20
  serviceAccountTokenInSecrets: true
---
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata: {name: base}
spec: {drivers: [{name: d.example.com, nodeID: n1, topologyKeys: [topology.kubernetes.io/zone], allocatable: {count: 3}}]}
---
apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
metadata: {name: base}
nodeTopology: {matchLabels: {beta.kubernetes.io/os: b}, matchExpressions: [{key: beta.kubernetes.io/arch, operator: In, values: [x]}]}
storageClassName: fast
capacity: 1Gi
maximumVolumeSize: 1Gi
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata: {name: base}
spec: {attacher: d.example.com, nodeName: n1, source: {persistentVolumeName: pv}}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttributesClass
metadata: {name: base}
driverName: d.example.com
parameters: {a: b}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: base}
provisioner: d.example.com
allowedTopologies: [{matchLabelExpressions: [{key: beta.kubernetes.io/os, values: [a, b]}]}]
---
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: base}
spec:
  request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlIR01HNENBUUF3RERFS01BZ0dBMVVFQXd3QmVEQlpNQk1HQnlxR1NNNDlBZ0VHQ0NxR1NNNDlBd0VIQTBJQQpCRHVwaG9OT21QN1pZNnJlTTlEeFV2VjZZeDBub0dmdU9MejhSZE80NWg3TTJDZkR3UEp6SmlXNXE1bUlaaW5CCjArYkNMbWxYY2I1K3RlaHRzUG9BTTIrZ0FEQUtCZ2dxaGtqT1BRUURBZ05JQURCRkFpQUw4eWdrd3E2bDdoS28KemlCUEV1ZldGTFNGZ094ZVhRVW5BMFA5MEoxOHBBSWhBT005MGtPclU0Zk1VYXAvZ2hiUW91ZkR0b3BwbzVQVwpUSWJqVVE5NkVLN0UKLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==
  signerName: kubernetes.io/kube-apiserver-client
  expirationSeconds: 3600
  usages: [digital signature, client auth]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: base}
webhooks:
- name: a.example.com
  clientConfig: {url: "https://example.com/x", caBundle: YQ==}
  rules: [{operations: [CREATE, UPDATE], apiGroups: ["", apps], apiVersions: [v1], resources: [pods, deployments/scale], scope: Namespaced}]
  failurePolicy: Ignore
  matchPolicy: Exact
  sideEffects: None
  timeoutSeconds: 5
  admissionReviewVersions: [v1]
  namespaceSelector: {matchLabels: {a: b}}
  objectSelector: {matchExpressions: [{key: a, operator: In, values: [x]}]}
  matchConditions: [{name: c, expression: "request.userInfo.username != 'x'"}]
- name: b.example.com
  clientConfig: {service: {name: s, namespace: ns, path: /x}}
  rules: [{operations: ["*"], apiGroups: ["*"], apiVersions: ["*"], resources: ["*/*"]}]
  sideEffects: NoneOnDryRun
  admissionReviewVersions: [v1, v1beta1]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: base}
webhooks:
- name: a.example.com
  clientConfig: {service: {name: s, namespace: ns, port: 8443}}
  rules: [{operations: [CREATE], apiGroups: ["*"], apiVersions: ["*"], resources: ["pods", "pods/*", "*/status"]}]
  sideEffects: NoneOnDryRun
  reinvocationPolicy: IfNeeded
  admissionReviewVersions: [v1, v1beta1]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: base}
spec:
  failurePolicy: Fail
  paramKind: {apiVersion: rules.example.com/v1, kind: Limit}
  matchConstraints:
    resourceRules: [{operations: [CREATE, UPDATE], apiGroups: [apps], apiVersions: [v1], resources: [deployments], resourceNames: [a]}]
    excludeResourceRules: [{operations: [CREATE], apiGroups: [apps], apiVersions: [v1], resources: [deployments]}]
    namespaceSelector: {matchLabels: {a: b}}
  matchConditions: [{name: c, expression: "object.metadata.name != 'x'"}]
  variables: [{name: foo, expression: "object.spec.replicas"}]
  validations:
  - {expression: "variables.foo <= params.max", message: too many, reason: Invalid}
  - {expression: "object.spec.replicas > 0", messageExpression: "'must be ' + string(object.spec.replicas)"}
  auditAnnotations: [{key: k, valueExpression: "string(variables.foo)"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: base}
spec:
  policyName: p
  paramRef: {name: x, namespace: ns, parameterNotFoundAction: Deny}
  validationActions: [Deny, Audit]
  matchResources: {namespaceSelector: {matchLabels: {a: b}}, resourceRules: [{operations: [CREATE], apiGroups: [apps], apiVersions: [v1], resources: [deployments]}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: base}
spec:
  reinvocationPolicy: IfNeeded
  matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [apps], apiVersions: [v1], resources: [deployments]}]}
  variables: [{name: foo, expression: "object.spec.replicas"}]
  mutations:
  - {patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{spec: Object.spec{replicas: 3}}"}}
  - {patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'add', path: '/x', value: 'y'}]"}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: base}
spec: {policyName: p, paramRef: {name: x, parameterNotFoundAction: Allow}, matchResources: {resourceRules: [{operations: [CREATE], apiGroups: [apps], apiVersions: [v1], resources: [deployments]}]}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: base}
spec:
  priorityLevelConfiguration: {name: p}
  matchingPrecedence: 500
  distinguisherMethod: {type: ByUser}
  rules:
  - subjects: [{kind: User, user: {name: "*"}}, {kind: Group, group: {name: g}}, {kind: ServiceAccount, serviceAccount: {name: s, namespace: ns}}]
    resourceRules: [{verbs: [get], apiGroups: [""], resources: [pods], namespaces: [a], clusterScope: true}]
    nonResourceRules: [{verbs: ["*"], nonResourceURLs: [/healthz, "/x/*"]}]
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: base}
spec:
  type: Limited
  limited: {nominalConcurrencyShares: 5, lendablePercent: 10, borrowingLimitPercent: 20, limitResponse: {type: Queue, queuing: {queues: 64, handSize: 6, queueLengthLimit: 50}}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: base}
spec:
  devices:
    requests:
    - name: a
      exactly: {deviceClassName: gpu, allocationMode: ExactCount, count: 2, selectors: [{cel: {expression: "device.driver == 'x'"}}], tolerations: [{key: k, operator: Equal, value: v, effect: NoSchedule}]}
    - name: b
      firstAvailable: [{name: s1, deviceClassName: gpu}, {name: s2, deviceClassName: gpu, allocationMode: All}]
    constraints: [{requests: [a, b/s1], matchAttribute: x.example.com/numa}]
    config: [{requests: [a], opaque: {driver: d.example.com, parameters: {a: b}}}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: base}
spec: {metadata: {labels: {a: b}, annotations: {c: d}}, spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu}}]}}}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: base}
spec: {selectors: [{cel: {expression: "device.driver == 'x'"}}], config: [{opaque: {driver: d.example.com, parameters: {a: b}}}], extendedResourceName: example.com/gpu}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: base}
spec:
  driver: d.example.com
  nodeName: n1
  pool: {name: p, generation: 1, resourceSliceCount: 1}
  devices:
  - name: d0
    attributes: {model: {string: x}, a.example.com/v: {version: 1.2.3}, n: {int: 3}, b: {bool: true}}
    capacity: {mem: {value: 10Gi}}
    taints: [{key: k, value: v, effect: NoSchedule, timeAdded: "2026-01-01T00:00:00Z"}]
    consumesCounters: [{counterSet: cs, counters: {m: {value: 1}}}]
    bindingConditions: [ok]
    bindingFailureConditions: [bad]
  - name: d1
    allowMultipleAllocations: true
    capacity: {mem: {value: 10Gi, requestPolicy: {default: 1Gi, validRange: {min: 1Gi, max: 4Gi, step: 1Gi}}}, c: {value: 4, requestPolicy: {default: 1, validValues: [1, 2]}}}
---
apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata: {name: base}
spec: {deviceSelector: {driver: d.example.com, pool: p, device: x}, taint: {key: k, value: v, effect: NoExecute, timeAdded: "2026-01-01T00:00:00Z"}}
---
apiVersion: scheduling.k8s.io/v1beta1
kind: PodGroup
metadata: {name: base}
spec: {workloadRef: {workloadName: base, templateName: a}, schedulingPolicy: {gang: {minCount: 2}}, schedulingConstraints: {topology: [{key: rack}]}, disruptionMode: {all: {}}}
---
apiVersion: scheduling.k8s.io/v1beta1
kind: Workload
metadata: {name: base}
spec:
  controllerRef: {apiGroup: batch, kind: Job, name: base}
  podGroupTemplates: [{name: a, schedulingPolicy: {gang: {minCount: 2}}}, {name: b, schedulingPolicy: {basic: {}}}]
---
apiVersion: storagemigration.k8s.io/v1
kind: StorageVersionMigration
metadata: {name: base}
spec: {resource: {group: apps, resource: deployments}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: base}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: img}]}}}
---
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: first}
spec: {maxReplicas: 3, targetCPUUtilizationPercentage: 50, scaleTargetRef: {kind: Deployment, apiVersion: apps/v1, name: d}}
---
apiVersion: certificates.k8s.io/v1
kind: PodCertificateRequest
metadata: {name: base}
spec:
  signerName: example.com/signer
  podName: p
  podUID: 12345678-1234-1234-1234-123456789012
  serviceAccountName: default
  serviceAccountUID: 12345678-1234-1234-1234-123456789013
  nodeName: node
  nodeUID: 12345678-1234-1234-1234-123456789014
  stubPKCS10Request: MIG6MGICAQAwADBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABGWx3hHIV3MwV914JjdShghlaD1uiljM7mjbaFNTkKpJwc00Qd9XXHnYHApyKGhtreszz+MT185LkdPat1Imz6egADAKBggqhkjOPQQDAgNIADBFAiAKEu/9LtjyriDNT6wxCIJaaZiFPLP++DXScxvO88MUGQIhAOROjcF4s4PsqxPXfgs++tToxKX7AxGZp8ddnamhK31x
---
apiVersion: mesh.skein.dev/v1alpha1
kind: AddressPool
metadata: {name: base}
spec: {addresses: [192.0.2.64/28, 2001:db8::10-2001:db8::20]}
---
apiVersion: mesh.skein.dev/v1alpha1
kind: NodeGroup
metadata: {name: base}
spec: {provider: rack, maxSize: 3, template: {allocatable: {cpu: "4"}}}
