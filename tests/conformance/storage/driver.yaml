# What upstream's tests "External Storage" are told of the mesh's own volumes.
StorageClass: {FromExistingClassName: skein-local-no-grace}
SnapshotClass: {FromName: true}
DriverInfo:
  Name: local.skein.dev
  SupportedSizeRange: {Min: 320Mi} # the smallest with xfs
  SupportedFsType: {ext4: {}, xfs: {}}
  SupportedMountOption: {noatime: {}}
  TopologyKeys: [local.skein.dev/node]
  Capabilities:
    block: true
    capacity: true
    controllerExpansion: true
    exec: true
    fsGroup: true
    multipods: true
    nodeExpansion: true
    offlineExpansion: true
    onlineExpansion: true
    persistence: true
    pvcDataSource: true
    readWriteOncePod: true
    singleNodeVolume: true
    snapshotDataSource: true
    topology: true
