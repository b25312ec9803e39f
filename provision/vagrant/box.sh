#!/usr/bin/env bash
# Builds a Debian 12 box for Vagrant's libvirt provider from this machine's package mirror, so that
# `vagrant up` needs no box registry. Run it as root, on amd64:
#
#   provision/vagrant/box.sh CACHE BOX [KERNEL-ARGUMENTS]
#
# The box is the stock server of the guest tests with a boot loader and Vagrant's user.
set -euo pipefail
shopt -s inherit_errexit

die() {
	echo "box: $*" >&2
	exit 1
}

(($# >= 2)) || die "usage: box.sh CACHE BOX [KERNEL-ARGUMENTS]"
((EUID == 0)) || die "run it as root"
[[ $(uname -m) == x86_64 ]] || die "the box can only be built on amd64; set SKEIN_BOX to use another one"
hash mmdebstrap qemu-img debugfs 2>/dev/null || die "tools are missing: apt-get install mmdebstrap qemu-utils e2fsprogs"

cache=$1 box=$2 arguments=${3:-quiet}
# Vagrant logs in with this well-known key once, and then replaces it.
key=$(find /usr/share/{vagrant,rubygems-integration} /opt/vagrant -name vagrant.pub -print -quit 2>/dev/null || true)
[[ -n $key ]] || die "cannot find vagrant.pub; install Vagrant first"

setup=$(
	cat <<-SETUP
		apt-get install -q -y --no-install-recommends grub-pc-bin
		printf '%s\n' 'linux /vmlinuz root=/dev/vda1 ro console=ttyS0 net.ifnames=0 $arguments' 'initrd /initrd.img' boot >/boot/grub.cfg
		grub-mkimage -O i386-pc -p '(hd0,msdos1)/boot' -c /boot/grub.cfg biosdisk part_msdos ext2 linux boot -o /boot/core.img
		cat /usr/lib/grub/i386-pc/boot.img /boot/core.img >/boot/loader.img
		sed -i 's,/dev/vda ,/dev/vda1 ,' /etc/fstab

		useradd --create-home --shell /bin/bash vagrant
		echo 'vagrant ALL=(ALL) NOPASSWD: ALL' | install -m 0440 /dev/stdin /etc/sudoers.d/vagrant
		install -d -o vagrant -g vagrant -m 0700 /home/vagrant/.ssh
		echo '$(<"$key")' | install -o vagrant -g vagrant -m 0600 /dev/stdin /home/vagrant/.ssh/authorized_keys

		# Each machine makes its own host key.
		rm -f /etc/ssh/ssh_host_*
		mkdir -p /etc/systemd/system/ssh.service.d
		printf '%s\n' '[Service]' 'ExecStartPre=' \
			'ExecStartPre=sh -c "test -e \$\$0 || ssh-keygen -q -t ed25519 -P \"\" -f \$\$0" /etc/ssh/ssh_host_ed25519_key' \
			>/etc/systemd/system/ssh.service.d/host-key.conf

		# Vagrant does what cloud-init would do, and expects DHCP on the first interface.
		apt-get purge -q -y cloud-init isc-dhcp-client
		printf '%s\n' '[Match]' 'Name=eth0' '[Network]' 'DHCP=ipv4' >/etc/systemd/network/eth0.network
		systemctl enable systemd-networkd.service
		rm -rf /var/cache/apt/archives/*.deb /var/cache/apt/*.bin
	SETUP
)
server=$("$(dirname "$0")/../../tests/vm/stock.sh" "$cache" amd64 "$setup")
[[ ! $box -nt $server/disk.img ]] || exit 0

mkdir -p "$(dirname "$box")"
work=$(mktemp -d "$box.XXXXXX")
trap 'rm -rf "$work"' EXIT

# The first MiB of the disk holds GRUB and a partition table; the server's file system follows.
debugfs -R "dump /boot/loader.img $work/head.img" "$server/disk.img" 2>/dev/null
[[ -s $work/head.img ]] || die "$server/disk.img has no boot loader"
truncate -s 1M "$work/head.img"
size=$(stat -c %s "$server/disk.img")
# One bootable Linux partition, by its first sector and its length.
perl -e 'print pack("H16 V V x48", "80feffff83feffff", 2048, $ARGV[0])' $((size / 512)) |
	dd of="$work/head.img" bs=1 seek=446 conv=notrunc status=none

qemu-img convert -f raw -O qcow2 "$work/head.img" "$server/disk.img" "$work/box.img"
gib=$((size / 2 ** 30 + 1))
echo "{\"provider\": \"libvirt\", \"format\": \"qcow2\", \"virtual_size\": $gib}" >"$work/metadata.json"
tar -C "$work" -cf "$work/box" metadata.json box.img
mv "$work/box" "$box"
echo "box: built $box" >&2
