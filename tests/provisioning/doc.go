// Package provisioning runs the Ansible playbook and the cloud-init recipe of docs/provisioning.md on
// emulated stock servers: `make test-provisioning`.
//
// Its invariant: the recipe is read from that page, and only its placeholders are filled in.
package provisioning
