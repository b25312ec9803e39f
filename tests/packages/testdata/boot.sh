#!/bin/sh
# boot.sh ROOT NAME becomes systemd in the directory ROOT, in a cgroup NAME and in namespaces of its own.
# The caller has entered its network.
set -eu
root=$1 name=$2
hierarchies() { awk '$3 == "cgroup" && $4 !~ /cpuset/ || $3 == "cgroup2" && $2 == "/sys/fs/cgroup" { print $2, $3, $4 }' /proc/self/mounts; }
if [ $$ != 1 ]; then
	for dir in $(hierarchies | cut -d' ' -f1); do
		mkdir -p "$dir/$name"
		echo $$ >"$dir/$name/cgroup.procs"
	done
	exec unshare --fork --kill-child --pid --mount --uts --ipc --cgroup sh "$0" "$@"
fi
cgroups=$(hierarchies)
mount --bind "$root" "$root"
cd "$root"
mount -t proc proc proc
mount --bind -o ro proc/sys/fs proc/sys/fs # systemd would raise the limits of the whole machine
mount -t sysfs sysfs sys
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /dev/loop* dev
mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
echo "$cgroups" | while read -r dir type options; do
	mkdir -p ".$dir"
	mount -t "$type" -o "$options" cgroup ".$dir"
done
mkdir -p .old
pivot_root . .old
umount -l /.old
mount --make-rshared /
exec env -i container=other /lib/systemd/systemd
