//go:build linux

package vm

import "fmt"

// The guest's first boot is cloud-init's, as at a provider. The test logs in by the vendor's data, which
// leaves the user data to the test.
const (
	vendorData = `#cloud-config
disable_root: false
ssh_genkeytypes: [ed25519]
manage_etc_hosts: localhost
locale: false
users: [{name: root, ssh_authorized_keys: [%q]}]
`
	networkConfig = `version: 2
ethernets:
  lan:
    match: {macaddress: %q}
    set-name: eth0
    accept-ra: false
    link-local: []
    addresses: [%s/24]
    routes: [{to: 0.0.0.0/0, via: %[3]s}]
    nameservers: {addresses: [%[3]s]}
`
)

// describeSeed returns the files of cloud-init's data source NoCloud, which is the only one that it may try.
func (m *Machine) describeSeed(publicKey string) Files {
	const dir = "/var/lib/cloud/seed/nocloud/"
	return Files{
		"/etc/cloud/cloud.cfg.d/99-nocloud.cfg": {Text: "datasource_list: [NoCloud]\n"},
		dir + "meta-data":                       {Text: fmt.Sprintf("instance-id: %[1]s\nlocal-hostname: %[1]s\n", m.Name)},
		dir + "vendor-data":                     {Text: fmt.Sprintf(vendorData, publicKey)},
		dir + "network-config":                  {Text: fmt.Sprintf(networkConfig, m.mac, m.Address, Gateway)},
		dir + "user-data":                       {Text: m.UserData},
	}
}
