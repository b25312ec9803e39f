#!/bin/sh
# Runs before a package's files go. A peer's containers and rules would outlive the only program that can
# take them away, and the mesh would wait for its vote.
set -e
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
