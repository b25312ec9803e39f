# A pod that finds what the writer has left, and cannot write where it must not.
apiVersion: v1
kind: Pod
metadata: {name: reader}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: c
    image: skein.dev/examples/busybox:1
    command:
    - sh
    - -euc
    - |
      for f in /nfs/file /iscsi/file /local/file; do grep -q written $f; done
      grep -q written /dev/iscsi
      for f in /nfs/file /iscsi/file; do if echo more > $f; then exit 1; fi; done
      touch /tmp/done
      sleep 1d
    readinessProbe: {exec: {command: [test, -e, /tmp/done]}}
    volumeMounts:
    - {name: nfs, mountPath: /nfs}
    - {name: iscsi, mountPath: /iscsi}
    - {name: local, mountPath: /local}
    volumeDevices:
    - {name: iscsi-raw, devicePath: /dev/iscsi}
  volumes:
  - {name: nfs, nfs: {server: 10.77.0.1, path: /, readOnly: true}}
  - name: iscsi
    iscsi:
      targetPortal: 10.77.0.1
      iqn: iqn.2026-01.dev.skein:disks
      lun: 1
      fsType: ext4
      readOnly: true
      chapAuthSession: true
      secretRef: {name: chap}
  - {name: local, persistentVolumeClaim: {claimName: local}}
  - {name: iscsi-raw, persistentVolumeClaim: {claimName: iscsi-raw}}
