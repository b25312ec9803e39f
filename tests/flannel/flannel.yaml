# Flannel's daemon with its defaults: VXLAN on UDP 8472, and the cluster's own range. Its CNI program only
# hands subnet.env on to the plugins bridge and host-local; here a script does that.
apiVersion: v1
kind: ServiceAccount
metadata: {name: flannel}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: flannel}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [nodes/status], verbs: [patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: flannel}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: flannel}
subjects: [{kind: ServiceAccount, name: flannel, namespace: default}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: flannel}
data:
  net-conf.json: '{"Network": "10.244.0.0/16", "EnableNFTables": true, "Backend": {"Type": "vxlan"}}'
  10-flannel.conflist: '{"name": "cbr0", "cniVersion": "1.0.0", "plugins": [{"type": "flannel"}]}'
  # The machines of a lab share /run and /var/lib, so each has its state beside its plugins.
  flannel: |
    #!/bin/sh -e
    . /opt/cni/bin/state/subnet.env
    exec /opt/cni/bin/bridge <<END
    {"name": "cbr0", "cniVersion": "1.0.0", "type": "bridge", "mtu": $FLANNEL_MTU, "isDefaultGateway": true, "hairpinMode": true,
     "ipam": {"type": "host-local", "subnet": "${FLANNEL_SUBNET%.*}.0/24", "dataDir": "/opt/cni/bin/state"}}
    END
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: flannel}
spec:
  selector: {matchLabels: {app: flannel}}
  template:
    metadata: {labels: {app: flannel}}
    spec:
      hostNetwork: true
      serviceAccountName: flannel
      terminationGracePeriodSeconds: 1
      initContainers:
        - name: install
          image: skein.dev/tests/flannel:1
          command: [sh, -ec, "cp /usr/lib/cni/bridge /usr/lib/cni/host-local /config/flannel /opt/cni/bin; cp /config/*.conflist /etc/cni/net.d"]
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: networks, mountPath: /etc/cni/net.d}
            - {name: plugins, mountPath: /opt/cni/bin}
      containers:
        - name: flanneld
          image: skein.dev/tests/flannel:1
          command: [sh, -ec, "ln -s /usr/sbin/iptables-nft /bin/iptables; ln -s /usr/sbin/ip6tables-nft /bin/ip6tables; exec /flanneld --ip-masq --kube-subnet-mgr"]
          env: [{name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          securityContext: {capabilities: {add: [NET_ADMIN, NET_RAW]}}
          volumeMounts:
            - {name: config, mountPath: /etc/kube-flannel}
            - {name: state, mountPath: /run/flannel}
      volumes:
        - {name: config, configMap: {name: flannel, defaultMode: 0755}}
        - {name: state, hostPath: {path: /opt/cni/bin/state, type: DirectoryOrCreate}}
        - {name: networks, hostPath: {path: /etc/cni/net.d}}
        - {name: plugins, hostPath: {path: /opt/cni/bin}}
