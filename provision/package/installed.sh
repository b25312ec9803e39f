#!/bin/sh
# Runs when a package, install.sh or `make install` has put the files in place. A peer that runs
# restarts with the new binary, and its containers go on.
set -e
PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin

# At the first installation dpkg names no earlier version, and rpm counts one package. Later it is
# the administrator's choice whether the service is enabled.
first=
case "${1:-} ${2:-}" in
"configure " | "1 ") first=yes ;;
abort-*) exit 0 ;; # nothing has changed
esac

restart() {
	if ! skein check; then
		echo "skein: the peer would not start with this version, and was not restarted" >&2
		exit 1
	fi
	"$@"
}

if [ -n "$first" ] && command -v systemctl >/dev/null; then
	systemctl enable --quiet skein.service
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
	if systemctl is-active --quiet skein.service; then
		restart systemctl restart skein.service
	fi
elif command -v rc-update >/dev/null; then
	binary=$(readlink -f "$(command -v skein)")
	[ -e /etc/init.d/skein ] || enable=yes
	sed "s|@BINARY@|$binary|" "${binary%/bin/skein}/share/skein/skein.openrc" >/etc/init.d/skein
	chmod 0755 /etc/init.d/skein
	[ -z "${enable:-}" ] || rc-update --quiet add skein default
	if [ -e /run/openrc/softlevel ]; then
		runs=
		[ ! -S /run/skein/guard.sock ] || runs=yes
		# OpenRC stops only what it has started, also if `skein up` comes later.
		if [ -n "$runs${enable:-}" ]; then rc-service --quiet --ifnotstarted skein start; fi
		[ -z "$runs" ] || restart rc-service skein restart
	fi
else
	echo "skein: neither systemd nor OpenRC runs here; if that stays so, have \`skein start --detach\` run at every boot" >&2
fi
