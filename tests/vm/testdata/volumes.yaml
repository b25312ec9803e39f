# Volumes of each kind that needs a real kernel, and a pod that writes to all of them.
apiVersion: v1
kind: Secret
metadata: {name: chap}
type: kubernetes.io/iscsi-chap
stringData: {node.session.auth.username: skein, node.session.auth.password: a-long-secret}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: nfs}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteMany]
  storageClassName: ""
  mountOptions: [nfsvers=4.2]
  nfs: {server: 10.77.0.1, path: /shared}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: iscsi-raw}
spec:
  capacity: {storage: 32Mi}
  accessModes: [ReadWriteOnce]
  storageClassName: ""
  volumeMode: Block
  iscsi:
    targetPortal: 10.77.0.1
    iqn: iqn.2026-01.dev.skein:disks
    lun: 2
    chapAuthSession: true
    secretRef: {name: chap, namespace: default}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: nfs}
spec: {accessModes: [ReadWriteMany], storageClassName: "", volumeName: nfs, resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: iscsi-raw}
spec: {accessModes: [ReadWriteOnce], storageClassName: "", volumeName: iscsi-raw, volumeMode: Block, resources: {requests: {storage: 32Mi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: local}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: local-raw}
spec: {accessModes: [ReadWriteOnce], volumeMode: Block, resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  terminationGracePeriodSeconds: 0
  securityContext: {fsGroup: 1234}
  containers:
  - name: c
    image: skein.dev/examples/busybox:1
    command:
    - sh
    - -euc
    - |
      for d in /nfs /shared /iscsi /local; do echo written > $d/file; done
      for d in /dev/iscsi /dev/local; do echo written | dd of=$d bs=512 conv=sync,fsync; done
      sync
      touch /tmp/done
      sleep 1d
    readinessProbe: {exec: {command: [test, -e, /tmp/done]}}
    volumeMounts:
    - {name: nfs, mountPath: /nfs}
    - {name: shared, mountPath: /shared}
    - {name: iscsi, mountPath: /iscsi}
    - {name: local, mountPath: /local}
    volumeDevices:
    - {name: iscsi-raw, devicePath: /dev/iscsi}
    - {name: local-raw, devicePath: /dev/local}
  volumes:
  - {name: nfs, nfs: {server: 10.77.0.1, path: /}}
  - {name: shared, persistentVolumeClaim: {claimName: nfs}}
  - name: iscsi
    iscsi:
      targetPortal: 10.77.0.1
      iqn: iqn.2026-01.dev.skein:disks
      lun: 1
      fsType: ext4
      chapAuthSession: true
      secretRef: {name: chap}
  - {name: local, persistentVolumeClaim: {claimName: local}}
  - {name: iscsi-raw, persistentVolumeClaim: {claimName: iscsi-raw}}
  - {name: local-raw, persistentVolumeClaim: {claimName: local-raw}}
