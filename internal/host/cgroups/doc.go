// Package cgroups finds and kills the processes below a cgroup, in every hierarchy.
//
// Invariant: it never kills init or the calling process.
package cgroups
