// Package packages installs releases on fresh Debians with systemd, each in namespaces of this machine,
// and does to them what docs/install.md tells administrators: `make test-packages`.
//
// Its invariant: such a machine has no network but the one to its like, and changes none of this one's
// files or settings. Of its devices it shares the loop devices, for volumes.
package packages
