// Package cloudinit reads zone, region and instance type of this machine from cloud-init's file.
//
// Invariant: it asks no metadata service, and returns only valid label values.
package cloudinit
