# Who changed what, and who read Secrets; never their content.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  - level: Metadata
    resources: [{ group: "", resources: [secrets, pods/exec, pods/attach, pods/portforward] }]
  - level: None
    verbs: [get, list, watch]
  - level: None
    resources: [{ group: "", resources: [events] }, { group: coordination.k8s.io }]
  - level: Metadata
