#!/usr/bin/env bash
# Makes a Linux machine a peer of a cluster. Run it as root:
#
#   provision/peer.sh up                     the first peer: makes the cluster
#   provision/peer.sh token                  on a peer: prints a join token
#   provision/peer.sh join ADDRESS           every other peer; reads the token
#                                            from $SKEIN_TOKEN_FILE, or else
#                                            from its standard input
#
# Settings, from the environment:
#   SKEIN_BINARY    the skein program to install; without it bin/skein of this
#                   tree is taken, and built first if it is missing
#   SKEIN_ADDRESS   the IP address by which the other peers reach this machine;
#                   without it skein finds one
#   SKEIN_IMAGES    directory with image archives (*.tar) to import
#
# It can be run again. On a peer it installs the binary and the images, and
# restarts the peer if the binary has changed; containers keep running.
set -euo pipefail

readonly program=/usr/local/bin/skein
readonly data=/var/lib/skein
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
replaced=false

die() {
	echo "provision: $*" >&2
	exit 1
}

need_root() {
	((EUID == 0)) || die "run it as root"
}

# Skein needs nothing but a kernel. The packages are for pulls over TLS and for
# troubleshooting, so a machine that cannot get them goes on without.
install_packages() {
	command -v apt-get >/dev/null || return 0
	local missing=() p
	for p in ca-certificates iproute2 nftables kmod; do
		[[ $(dpkg-query -W -f '${db:Status-Status}' "$p" 2>/dev/null || true) == installed ]] || missing+=("$p")
	done
	((${#missing[@]})) || return 0
	export DEBIAN_FRONTEND=noninteractive
	apt-get update -q || true
	# At a first boot, unattended upgrades often hold dpkg's lock.
	apt-get install -q -y --no-install-recommends -o DPkg::Lock::Timeout=300 "${missing[@]}" ||
		echo "provision: going on without ${missing[*]}" >&2
}

load_modules() {
	local conf=/etc/modules-load.d/skein.conf m
	mkdir -p "$(dirname "$conf")"
	: >"$conf"
	for m in overlay nf_tables nf_conntrack vxlan; do
		if modprobe "$m" 2>/dev/null; then
			echo "$m" >>"$conf"
		else
			echo "provision: the kernel has no module $m (it may be built in)" >&2
		fi
	done
}

install_program() {
	local binary=${SKEIN_BINARY:-}
	if [[ -z $binary ]]; then
		binary=$here/../bin/skein
		[[ -x $binary ]] || make -C "$here/.." build
	fi
	[[ -f $binary ]] || die "$binary: no such file; set SKEIN_BINARY"
	cmp -s "$binary" "$program" && return
	# By rename: the old program may be running.
	install -m 0755 "$binary" "$program.new"
	mv -f "$program.new" "$program"
	replaced=true
}

# With the unit the peer starts with the machine.
install_unit() {
	command -v systemctl >/dev/null || return 0
	local unit=$here/package/skein.service
	[[ -e $unit ]] || unit=$here/skein.service
	install -D -m 0644 -t /usr/local/lib/systemd/system "$unit"
	systemctl enable --quiet skein.service
}

import_images() {
	[[ -n ${SKEIN_IMAGES:-} ]] || return 0
	local f
	for f in "$SKEIN_IMAGES"/*.tar; do
		[[ -e $f ]] || die "$SKEIN_IMAGES: no image archives in it"
		"$program" image import --here "$f"
	done
}

# On a slow machine skein may stop waiting for a peer that is still starting.
await_ready() {
	local name=${HOSTNAME,,} deadline=$((SECONDS + 600))
	echo "provision: waiting up to ten minutes for $name to become Ready" >&2
	until "$program" wait --for=condition=Ready --timeout=1m "node/$name" 2>/dev/null; do
		((SECONDS < deadline)) || die "$name is not Ready; \`skein status\` says why"
		sleep 10
	done
}

# A machine that has left its cluster, or was removed, keeps its peer.json.
is_peer() {
	[[ -e $data/peer.json && ! -e $data/gone.json ]]
}

# start VERB ARGS...: makes this machine a peer, or starts the peer that it is.
start() {
	if is_peer; then
		if $replaced; then
			"$program" check
			"$program" stop
		fi
		"$program" start --detach
		return
	fi
	"$program" "$@" --detach ${SKEIN_ADDRESS:+--address "$SKEIN_ADDRESS"} && return
	is_peer || exit 1
	await_ready
}

prepare() {
	need_root
	install_packages
	load_modules
	install_program
	install_unit
}

case ${1:-} in
up)
	prepare
	start up
	import_images
	;;
join)
	(($# == 2)) || die "usage: peer.sh join ADDRESS, with the token at the standard input"
	prepare </dev/null # the token waits there
	start join "$2" --token-file "${SKEIN_TOKEN_FILE:--}"
	import_images
	;;
token)
	need_root
	"$program" token create --ttl 1h
	;;
*)
	die "usage: peer.sh up | token | join ADDRESS"
	;;
esac
