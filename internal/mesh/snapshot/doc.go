// Package snapshot writes a backup of the cluster, reads and compares the objects in one, and makes a
// store of one. When backups are made and where they go is up to package backup.
//
// Invariant: no backup is written without a quorum, or while the keys are being replaced after a theft.
package snapshot
