package status

// OrphanedVolumes is the condition of a Node that is True while its disk has volumes that no
// PersistentVolume names. That is no trouble: they are kept, and the message names them.
const OrphanedVolumes = "OrphanedVolumes"
