#!/bin/sh
# Runs before a package's files go. A peer's containers and rules would outlive the only program that can
# take them away, and the mesh would wait for its vote.
set -e
PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin
case "${1:-}" in
remove | 0) ;;
*) exit 0 ;; # an upgrade
esac
if skein service --is-peer; then
	echo "skein: this machine is a peer" >&2
	echo "hint: \`skein reset --yes\` first: it leaves the mesh, and deletes the peer's data" >&2
	exit 1
fi
if command -v systemctl >/dev/null; then
	systemctl disable --quiet skein.service
fi
if command -v rc-update >/dev/null && [ -e /etc/init.d/skein ]; then
	rc-service --quiet --ifstarted skein stop || true # OpenRC may not be running
	rc-update --quiet --all del skein || true         # the service may be in no runlevel
	rm /etc/init.d/skein
fi
