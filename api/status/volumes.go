package status

// OrphanedVolumes is the condition of a Node that is True while its disk has volumes that no
// PersistentVolume names. That is no trouble: they are kept, and the message names them.
const OrphanedVolumes = "OrphanedVolumes"

// DataSetAside is the condition of a Node that is True while its data directory has earlier stores or
// keys. That is no trouble: the message says when they are deleted.
const DataSetAside = "DataSetAside"

// VolumeSpaceLow is the condition of a Node that is True while its disk has little room left for thin
// volumes. With the reason VolumesFull that is a trouble, with any other a warning.
const VolumeSpaceLow = "VolumeSpaceLow"

// VolumesFull is the reason of VolumeSpaceLow while writes to thin volumes fail.
const VolumesFull = "VolumesFull"
