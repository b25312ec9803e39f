#!/usr/bin/env bash
# Runs a command beside a libvirtd of its own. Run it as root:
#
#   tests/vagrant/sandbox.sh DIRECTORY COMMAND...
#
# Both are in new network, mount and PID namespaces. Guests reach nothing but each other and the command, they are
# emulated even where there is KVM, and they end with the command. Everything that libvirt and Vagrant write goes
# to DIRECTORY, which the command finds in $SANDBOX.
set -euo pipefail

if (($$ != 1)); then
	mkdir -p "$1"
	dir=$(realpath "$1")
	# libvirt's networks need iptables. It is not installed, because other tests behave differently where it is.
	if ! command -v iptables >/dev/null && [[ ! -e $dir/upper ]]; then
		(cd "$dir" && apt-get download -qq -o APT::Sandbox::User=root iptables && dpkg-deb -x iptables_*.deb upper)
		for name in iptables ip6tables ebtables; do ln -s xtables-nft-multi "$dir/upper/usr/sbin/$name"; done
	fi
	exec unshare --net --mount --uts --ipc --pid --mount-proc --kill-child "$0" "$dir" "${@:2}"
fi

export SANDBOX=$1
shift

ip link set lo up
umount --lazy /sys
mount -t sysfs sysfs /sys
mount -t tmpfs tmpfs /run
[[ ! -e /dev/kvm ]] || mount --bind /dev/null /dev/kvm
for dir in /etc /usr /var/lib /var/log /var/cache; do
	mkdir -p "$SANDBOX"/{upper,work}$dir
	mount -t overlay overlay -o "lowerdir=$dir,upperdir=$SANDBOX/upper$dir,workdir=$SANDBOX/work$dir" $dir
done
# The machine's own guests, networks and pools stay out of sight.
for dir in /etc/libvirt /var/lib/libvirt; do
	mkdir -p $dir "$SANDBOX/libvirt$dir"
	mount --bind "$SANDBOX/libvirt$dir" $dir
done
mkdir -p /var/lib/libvirt/images
rm -f /etc/resolv.conf && touch /etc/resolv.conf

id libvirt-qemu &>/dev/null || useradd --system --user-group libvirt-qemu
cat >/etc/libvirt/qemu.conf <<'CONF'
user = "root"
group = "root"
security_driver = "none"
remember_owner = 0
cgroup_controllers = []
namespaces = []
stdio_handler = "file"
CONF
cat >/etc/libvirt/libvirtd.conf <<CONF
auth_unix_ro = "none"
auth_unix_rw = "none"
keepalive_interval = -1
log_outputs = "3:file:$SANDBOX/libvirtd.log"
CONF
printf '#!/bin/sh\nexec %q %d qemu-system-x86_64 "$@"\n' "$(realpath "$(dirname "$0")/../vm/slowclock.sh")" "$EPOCHSECONDS" |
	install -m 0755 /dev/stdin /usr/local/bin/slow-qemu
libvirtd --daemon

# Vagrant reads this file before the project's.
export VAGRANT_HOME=$SANDBOX/home VAGRANT_DEFAULT_PROVIDER=libvirt VAGRANT_CHECKPOINT_DISABLE=1
mkdir -p "$VAGRANT_HOME"
cat >"$VAGRANT_HOME/Vagrantfile" <<'RUBY'
Vagrant.configure("2") do |config|
  config.vm.boot_timeout = 1800
  config.vm.graceful_halt_timeout = 600
  config.ssh.connect_timeout = 120
  config.vm.provider :libvirt do |libvirt|
    libvirt.driver = "qemu"
    libvirt.emulator_path = "/usr/local/bin/slow-qemu"
    libvirt.cpu_mode = "custom"
    libvirt.cpu_model = "Nehalem"
    libvirt.graphics_type = "none"
    libvirt.disk_driver cache: "unsafe"
    libvirt.random model: "random"
  end
end
RUBY

# No exec: the first process has to reap the guests that end.
"$@" && exit
if [[ -n ${SKEIN_VM_KEEP:-} ]]; then
	echo "sandbox: the guests keep running; enter with nsenter, and remove $SANDBOX/keep when you are done" >&2
	touch "$SANDBOX/keep"
	while [[ -e $SANDBOX/keep ]]; do sleep 1; done
fi
exit 1
