//go:build linux && vm

package vm_test

import (
	"path/filepath"
	"testing"
	"time"

	"skein.dev/skein/tests/vm"
)

// storagePackages has the servers and the machine's own programs for volumes, and the
// libraries of them that Debian does not always have.
func storagePackages() []string {
	return []string{
		"nfs-common", "nfs-kernel-server", "open-iscsi", "tgt", "lvm2",
		"libwrap0", "libisns0", "libopeniscsiusr", "libdevmapper-event1.02.1",
	}
}

// One peer whose volumes are in an LVM volume group mounts NFS and iSCSI ones, too: Debian's
// servers run beside it. What a pod writes the next one finds; the last one's end leaves
// nothing connected.
func TestVMVolumesOfEachKind(t *testing.T) {
	g := newGuest(t)
	g.Memory, g.Within = 3072, 25*time.Minute
	g.Modules = append(g.Modules, "loop", "dm_mod", "nfsd", "nfs", "nfsv4", "iscsi_tcp", "sd_mod")
	skein := program(t)
	packages, err := vm.FetchPackages(t.Context(), filepath.Join(root(t), "build", "vm", "storage"), storagePackages()...)
	if err != nil {
		t.Fatal(err)
	}
	g.Fill = func(r *vm.Tree) {
		r.File("bin/skein", skein)
		r.File("images/busybox.tar", need(t, "build/images/busybox.tar"))
		for _, name := range []string{"volumes", "reader"} {
			r.File(name+".yaml", filepath.Join(root(t), "tests", "vm", "testdata", name+".yaml"))
		}
		for _, name := range []string{
			"mount", "umount", "blkid", "blockdev", "fsck", "e2fsck", "mkfs.ext4", "dumpe2fs", "resize2fs", "losetup",
			"mount.nfs", "umount.nfs", "exportfs", "rpc.nfsd", "rpc.mountd", "iscsid", "iscsiadm", "tgtd", "tgtadm", "lvm",
		} {
			r.Program(name, packages, "/")
		}
		r.Link("bin/fsck.ext4", "e2fsck")
		for _, name := range []string{"pvcreate", "vgcreate", "vgs", "lvs", "lvcreate", "lvchange", "lvextend", "lvremove"} {
			r.Link("bin/"+name, "lvm")
		}
		// Under emulation the API may be slower than a client's patience.
		r.Bytes("bin/try", 0o755, []byte("#!/bin/sh\nfor i in $(seq 120); do if \"$@\"; then exit; fi; sleep 3; done; exit 1\n"))
		r.Link("sbin", "bin") // mount looks there for its helpers
		r.Link("var/run", "/run")
		r.Bytes("etc/exports", 0o644, []byte("/var/lib/srv *(rw,fsid=0,no_root_squash,insecure,no_subtree_check)\n"))
		r.Bytes("etc/services", 0o644, []byte("nfs 2049/tcp\nnfs 2049/udp\n"))
		r.Bytes("etc/lvm/lvm.conf", 0o644, []byte("activation { udev_sync = 0 udev_rules = 0 }\ndevices { obtain_device_list_from_udev = 0 }\n"))
		r.Bytes("etc/netconfig", 0o644, []byte("tcp tpi_cots_ord v inet tcp - -\nudp tpi_clts v inet udp - -\n"))
		r.Bytes("etc/iscsi/initiatorname.iscsi", 0o600, []byte("InitiatorName=iqn.2026-01.dev.skein:guest\n"))
		r.Bytes("etc/iscsi/iscsid.conf", 0o600, []byte("node.startup = manual\nnode.leading_login = No\n"))
	}
	const target = "tgtadm --lld iscsi --mode "
	g.Steps = []vm.Step{
		{Name: "network", Script: "ip link set lo up; ip link add eth0 type dummy; ip addr add 10.77.0.1/24 dev eth0; " +
			"ip link set eth0 up; ip route add default via 10.77.0.254"},
		{Name: "volume group", Script: "truncate -s 400M /var/lib/pv; losetup /dev/loop7 /var/lib/pv; pvcreate /dev/loop7; vgcreate vg0 /dev/loop7"},
		{Name: "NFS server", Script: "mkdir -p /var/lib/srv/shared /var/lib/nfs/v4recovery; touch /var/lib/nfs/etab /var/lib/nfs/rmtab; mount -t nfsd nfsd /proc/fs/nfsd; " +
			"exportfs -ra; rpc.mountd --no-nfs-version 3; rpc.nfsd --no-nfs-version 3 --grace-time 10 --lease-time 10 2"},
		{Name: "iSCSI target", Script: "mkdir -p /run/tgtd; tgtd --iscsi portal=10.77.0.1:3260; sleep 2; " +
			target + "target --op new --tid 1 --targetname iqn.2026-01.dev.skein:disks; " +
			"for n in 1 2; do truncate -s 64M /var/lib/lun$n; " + target + "logicalunit --op new --tid 1 --lun $n --backing-store /var/lib/lun$n; done; " +
			target + "account --op new --user skein --password a-long-secret; " + target + "account --op bind --tid 1 --user skein; " +
			target + "target --op bind --tid 1 --initiator-address ALL; iscsid"},
		{Name: "up", Script: "skein up --detach --name guest --address 10.77.0.1 --volume-group vg0; skein image import /images/*.tar"},
		{Name: "write", Script: "try skein apply --validate=false -f /volumes.yaml; try sh -c 'skein get pod writer | grep 1/1'; " +
			"grep -rh written /var/lib/srv; grep -q written /var/lib/lun2; lvs; [ $(lvs --noheadings vg0 | grep -c skein-pvc-) = 2 ]; " +
			"try skein exec writer -- df -m; iscsiadm -m session"},
		{Name: "grow", Script: "try skein patch pvc local -p '{\"spec\":{\"resources\":{\"requests\":{\"storage\":\"128Mi\"}}}}'; " +
			"try sh -c '[ $(skein exec writer -- df -m /local | tail -n 1 | tr -s \" \" | cut -d \" \" -f 2) -gt 100 ]'; try skein get pvc"},
		{Name: "read", Script: "try skein delete pod writer --ignore-not-found; try skein apply --validate=false -f /reader.yaml; try sh -c 'skein get pod reader | grep 1/1'; try skein exec reader -- mount | grep -E ' /(nfs|iscsi|local) '"},
		{Name: "leave", Script: "try skein delete pod reader --ignore-not-found; try sh -c '! iscsiadm -m session'; if iscsiadm -m node; then false; fi; " +
			"if grep -E ' nfs4 |/dev/sd' /proc/mounts; then false; fi; try skein delete pvc local local-raw --ignore-not-found; try sh -c '! lvs --noheadings vg0 | grep skein-'"},
		{Name: "what was said", Always: true, Script: "skein describe pods | tail -n 60; skein get pv,pvc; skein get events -A | tail -n 30; " +
			"grep -v level=INFO /var/lib/skein/skein.log | tail -n 40 | cut -c1-600; dmesg | tail -n 30"},
	}
	boot(t, g)
}
