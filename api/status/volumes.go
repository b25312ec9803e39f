package status

// OrphanedVolumes is the condition of a Node that is True while its disk has volumes that no
// PersistentVolume names. That is no trouble: they are kept, and the message names them.
const OrphanedVolumes = "OrphanedVolumes"

// DataSetAside is the condition of a Node that is True while its data directory has earlier stores or
// keys. That is no trouble: the message says when they are deleted.
const DataSetAside = "DataSetAside"
