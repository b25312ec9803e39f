// Package backup keeps backups of the cluster: it makes them when the schedule says so,
// sealed for the operator's key, in a directory or an S3-compatible store.
//
// Its invariant: under a backup's name there is a whole one or nothing, and one is only
// deleted after a newer one has been read back as it was written.
package backup
