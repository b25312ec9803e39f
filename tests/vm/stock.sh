#!/usr/bin/env bash
# Builds the disk of a stock Debian 12 server from this machine's package mirror. Run it as root:
#
#   tests/vm/stock.sh CACHE ARCH [SETUP]
#
# SETUP is a shell script that runs in the server's root before the disk is made, for example
# "apt-get install -y ufw". The script prints a directory below CACHE that has disk.img (one ext4 file
# system, without a partition table), vmlinuz and initrd.img. Each is built once.
set -euo pipefail
shopt -s inherit_errexit

# What Debian's "generic" cloud image has, as far as it matters to Skein, and the tools of the tests.
readonly packages=(
	systemd systemd-sysv systemd-resolved systemd-timesyncd libpam-systemd udev dbus apparmor kmod
	cloud-init netplan.io openssh-server sudo ca-certificates e2fsprogs initramfs-tools zstd
	iproute2 nftables procps curl wget netbase
)

cache=$(realpath -m "$1") arch=$2 setup=${3:-}
hash() { sha256sum | cut -c1-12; }
root=$cache/root-$arch-$(hash <<<"${packages[*]}")
out=$cache/disk-$arch-$(hash <<<"$root $setup")

# Mounts end with this script.
[[ -n ${STOCK_UNSHARED:-} ]] || STOCK_UNSHARED=1 exec unshare --mount "$0" "$@"

# Packages of another architecture run their scripts under QEMU.
allow_foreign_programs() {
	[[ $arch != "$(dpkg --print-architecture)" ]] || return 0
	local name misc=/proc/sys/fs/binfmt_misc
	name=qemu-$(sed 's/amd64/x86_64/; s/arm64/aarch64/' <<<"$arch")
	mountpoint -q $misc || mount -t binfmt_misc binfmt_misc $misc
	[[ -e $misc/$name ]] || cat "/usr/lib/binfmt.d/$name.conf" >$misc/register
}

build_root() {
	local mirror
	# shellcheck disable=SC2016 # the format is apt's
	mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Codename: bookworm' | sed -n 1p)
	rm -rf "$root.part"
	# The initramfs is small and built once; the root file system has every module.
	# shellcheck disable=SC2016 # $1 is the hook's
	mmdebstrap --variant=apt --architectures="$arch" --skip=check/qemu,cleanup/apt/lists \
		--include="${packages[*]} linux-image-$arch" \
		--essential-hook='mkdir -p "$1/etc/initramfs-tools/conf.d"; echo MODULES=list >"$1/etc/initramfs-tools/conf.d/modules"' \
		--essential-hook='mkdir -p "$1/usr/share/initramfs-tools/modules.d"; printf "%s\n" virtio_pci virtio_blk ext4 >"$1/usr/share/initramfs-tools/modules.d/virtio"' \
		bookworm "$root.part" "$mirror"
	echo "/dev/vda / ext4 defaults 0 1" >"$root.part/etc/fstab"
	echo "127.0.0.1 localhost" >"$root.part/etc/hosts"
	echo debian >"$root.part/etc/hostname"
	: >"$root.part/etc/machine-id"
	mv "$root.part" "$root"
}

# run_setup DIR runs the setup script in DIR, without starting the services that it installs.
run_setup() {
	mount --rbind /dev "$1/dev"
	mount -t proc proc "$1/proc"
	mount -t tmpfs tmpfs "$1/run"
	mkdir -p "$1/run/systemd/resolve"
	cp /etc/resolv.conf "$1/run/systemd/resolve/stub-resolv.conf"
	printf '#!/bin/sh\nexit 101\n' | install -m 0755 /dev/stdin "$1/usr/sbin/policy-rc.d"
	unshare --uts chroot "$1" env DEBIAN_FRONTEND=noninteractive LC_ALL=C sh -ec "apt-get update -q; $setup"
	rm "$1/usr/sbin/policy-rc.d"
	umount --lazy "$1"/{dev,proc,run}
}

build_disk() {
	local work=$out.part
	rm -rf "$work"
	mkdir -p "$work"/{upper,work,root,out}
	mount -t overlay overlay -o "lowerdir=$root,upperdir=$work/upper,workdir=$work/work" "$work/root"
	ln -sf ../run/systemd/resolve/stub-resolv.conf "$work/root/etc/resolv.conf"
	[[ -z $setup ]] || run_setup "$work/root"
	cp "$work"/root/boot/vmlinuz-* "$work/out/vmlinuz"
	cp "$work"/root/boot/initrd.img-* "$work/out/initrd.img"
	mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 -d "$work/root" "$work/out/disk.img" 12G
	umount "$work/root"
	mv "$work/out" "$out"
	rm -rf "$work"
}

if [[ ! -d $out ]]; then
	mkdir -p "$cache"
	allow_foreign_programs
	(flock 9; [[ -d $root ]] || build_root) 9>"$root.lock" >&2
	(flock 9; [[ -d $out ]] || build_disk) 9>"$out.lock" >&2
fi
echo "$out"
