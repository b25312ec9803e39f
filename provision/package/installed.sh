#!/bin/sh
# Runs when a package, or install.sh, has put the files in place. A peer that runs restarts with the
# new program, and its containers go on.
set -e
PATH=$PATH:/usr/local/bin
command -v systemctl >/dev/null || exit 0
# At the first time: dpkg names no version before, rpm counts one package. Later the choice is the administrator's.
case "${1:-} ${2:-}" in
"configure " | "1 ") systemctl enable --quiet skein.service ;;
abort-*) exit 0 ;; # nothing has changed
esac
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload
systemctl is-active --quiet skein.service || exit 0
if ! skein check; then
	echo "skein: the peer would not start with this version, and was not restarted" >&2
	exit 1
fi
systemctl restart skein.service
