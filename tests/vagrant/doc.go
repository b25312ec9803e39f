// Package vagrant runs the repository's Vagrantfile with libvirt and emulated guests: `make test-vagrant`.
//
// Its invariant: the Vagrantfile and its scripts are the ones that users get, and the guests reach nothing
// outside the namespaces of sandbox.sh.
package vagrant
