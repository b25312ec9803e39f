#!/bin/sh
# Installs this release of Skein, or upgrades to it, or goes back to it. As root:
#
#   sh install.sh [--plain] [DIRECTORY | URL]
#
# It takes the release's files from there, or from beside itself, and installs none whose SHA-256 is not
# the one below: so only this script has to come by a way that you trust. It installs the .deb or the
# .rpm; with --plain, or without a package manager, the same files below /usr/local, where
# `skein upgrade` may replace the program. If another program is installing packages, it waits for
# up to SKEIN_LOCK_TIMEOUT seconds (600).
set -eu

sums='@SUMS@'

die() {
	echo "install: $*" >&2
	exit 1
}

main() {
	kind=tar.gz
	if [ "${1:-}" = --plain ]; then
		shift
	elif [ -e /etc/debian_version ]; then
		kind=deb
	elif command -v rpm >/dev/null; then
		kind=rpm
	fi
	from=${1:-$(dirname "$0")}
	case $from in -*) die "usage: sh install.sh [--plain] [DIRECTORY | URL]" ;; esac
	[ "$(id -u)" = 0 ] || die "run it as root"
	case $(uname -sm) in # the binary is static, so only the kernel counts
	"Linux x86_64") arch=amd64 ;;
	"Linux aarch64" | "Linux armv8l") arch=arm64 ;; # the second is a 64-bit kernel that poses as a 32-bit one
	Linux*) die "there is no Skein for $(uname -sm): it needs a 64-bit kernel, for amd64 or arm64" ;;
	*) die "a peer needs Linux; for macOS and Windows the release has the client alone, skein-client-*" ;;
	esac
	if [ $kind = deb ] && ! { dpkg --print-architecture && dpkg --print-foreign-architectures; } | grep -qx $arch; then
		echo "install: dpkg is set up for $(dpkg --print-architecture) and the kernel is for $arch, so Skein goes below /usr/local, without a package" >&2
		kind=tar.gz
	fi
	file=skein-$arch.$kind
	# Two programs would be one on the PATH, and perhaps the other in the unit.
	other=/usr/local/bin/skein
	[ $kind != tar.gz ] || other=/usr/bin/skein
	[ ! -e $other ] || die "$other is there: install in the way in which that came (with or without --plain), or remove it"

	work=$(mktemp -d) # only root can change what has been checked
	trap 'rm -rf "$work"' EXIT
	case $from in
	*://*) if command -v curl >/dev/null; then curl -fL -# -o "$work/$file" "$from/$file"; else wget -O "$work/$file" "$from/$file"; fi ;;
	*) cp "$from/$file" "$work" ;;
	esac || die "cannot get $file from $from"
	cd "$work"
	echo "$sums" | grep -x "[0-9a-f]*  $file" | sha256sum -c >/dev/null 2>&1 || die "$from/$file is damaged, or of another release; nothing was installed"

	case $kind in
	deb) retry_while_locked dpkg --force-confold --install "$file" ;;
	rpm) retry_while_locked rpm --upgrade --oldpackage --replacepkgs --nosignature "$file" ;; # it has no signature, and its hash was checked above
	*) install_plain ;;
	esac
	echo "install: $(skein --version); next: \`skein check\`, then \`skein up --detach\` or \`skein join\`" >&2
}

# retry_while_locked COMMAND... runs dpkg or rpm, which fail at once if another program holds their lock.
# At a machine's first boot one often does.
retry_while_locked() {
	waited=0
	while :; do
		status=0
		LC_ALL=C "$@" 2>errors || status=$?
		if [ $status = 0 ] || ! grep -Eq "^dpkg: error: .* locked by|^error: can't create transaction lock .*temporarily unavailable" errors; then
			cat errors >&2
			return $status
		fi
		if [ $waited -ge "${SKEIN_LOCK_TIMEOUT:-600}" ]; then
			cat errors >&2
			die "another program still holds the lock of $1 after $waited s; nothing was installed. Run this again when it has finished"
		fi
		[ $waited != 0 ] || echo "install: waiting for another program to release the lock of $1" >&2
		sleep 1
		waited=$((waited + 1))
	done
}

install_plain() {
	count=1 # of packages, as rpm tells installed.sh
	[ ! -e /usr/local/lib/systemd/system/skein.service ] || count=2
	tar -xzf "$file"
	(cd skein && find . -type f) | while read -r path; do # by rename: the old program may run
		install -D -m "$(stat -c %a "skein/$path")" "skein/$path" "/usr/local/$path.new"
		mv -f "/usr/local/$path.new" "/usr/local/$path"
	done
	install -d -m 0755 /etc/skein
	install -d -m 0700 /etc/skein/manifests
	[ -e /etc/skein/config.yaml ] || install -m 0600 skein/share/doc/skein/config.yaml /etc/skein
	PATH=$PATH:/usr/local/bin
	sh installed.sh $count
}

main "$@" # last: a script that was cut off on its way does nothing
