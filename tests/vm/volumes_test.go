//go:build linux && vm

package vm_test

import (
	"testing"

	"skein.dev/skein/tests/vm"
)

// One peer whose volumes are in an LVM volume group mounts NFS and iSCSI ones, too: Debian's
// servers run beside it. What a pod writes the next one finds; the last one's end leaves
// nothing connected.
func TestVMVolumesOfEachKind(t *testing.T) {
	m := bootServer(t, vm.Spec{System: withPackages("nfs-kernel-server open-iscsi tgt lvm2"), Files: vm.Files{
		"/volumes.yaml": {From: "tests/vm/testdata/volumes.yaml"}, "/reader.yaml": {From: "tests/vm/testdata/reader.yaml"},
		"/etc/exports":               {Text: "/var/lib/srv *(rw,fsid=0,no_root_squash,insecure,no_subtree_check)\n"},
		"/etc/nfs.conf.d/grace.conf": {Text: "[nfsd]\ngrace-time=10\nlease-time=10\n"},
	}})
	const target = "tgtadm --lld iscsi --mode "
	runSteps(m, []step{
		{"volume group", "truncate -s 400M /var/lib/pv; losetup /dev/loop7 /var/lib/pv; pvcreate /dev/loop7; vgcreate vg0 /dev/loop7"},
		{"NFS server", "mkdir -p /var/lib/srv/shared; exportfs -ra"},
		{"iSCSI target", target + "target --op new --tid 1 --targetname iqn.2026-01.dev.skein:disks; " +
			"for n in 1 2; do truncate -s 64M /var/lib/lun$n; " + target + "logicalunit --op new --tid 1 --lun $n --backing-store /var/lib/lun$n; done; " +
			target + "account --op new --user skein --password a-long-secret; " + target + "account --op bind --tid 1 --user skein; " +
			target + "target --op bind --tid 1 --initiator-address ALL"},
		{"up", "skein up --detach --name guest --address 10.77.0.1 --volume-group vg0; skein image import /images/*.tar"},
		{"write", "try skein apply --validate=false -f /volumes.yaml; try sh -c 'skein get pod writer | grep 1/1'; " +
			"grep -rh written /var/lib/srv; grep -q written /var/lib/lun2; lvs; [ $(lvs --noheadings vg0 | grep -c skein-pvc-) = 2 ]; " +
			"try skein exec writer -- df -m; iscsiadm -m session"},
		{"grow", "try skein patch pvc local -p '{\"spec\":{\"resources\":{\"requests\":{\"storage\":\"128Mi\"}}}}'; " +
			"try sh -c '[ $(skein exec writer -- df -m /local | tail -n 1 | tr -s \" \" | cut -d \" \" -f 2) -gt 100 ]'; try skein get pvc"},
		{"read", "try skein delete pod writer --ignore-not-found; try skein apply --validate=false -f /reader.yaml; try sh -c 'skein get pod reader | grep 1/1'; try skein exec reader -- mount | grep -E ' /(nfs|iscsi|local) '"},
		{"leave", "try skein delete pod reader --ignore-not-found; try sh -c '! iscsiadm -m session'; if iscsiadm -m node; then false; fi; " +
			"if grep -E ' nfs4 |/dev/sd' /proc/mounts; then false; fi; try skein delete pvc local local-raw --ignore-not-found; " +
			"try skein delete pv --all --wait=false; try sh -c '! lvs --noheadings vg0 | grep skein-'"},
	})
}
