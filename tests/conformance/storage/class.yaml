# skein-local with reserved volumes; upstream's tests wait for a volume to go with its claim.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: skein-local-no-grace}
provisioner: local.skein.dev
parameters: {deletionGracePeriod: "0"}
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
