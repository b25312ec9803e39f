#!/bin/sh
# Installs this release of Skein, or upgrades to it, or goes back to it. As root:
#
#   sh install.sh [--plain] [DIRECTORY | URL]
#
# It takes the release's files from there, or from beside itself, and installs none whose SHA-256 is not
# the one below: so only this script has to come by a way that you trust. It installs the .deb or the
# .rpm; with --plain, or without a package manager, the same files below /usr/local, where
# `skein upgrade` may replace the program.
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
	case $(uname -sm) in
	"Linux x86_64") file=skein-amd64.$kind ;;
	"Linux aarch64") file=skein-arm64.$kind ;;
	*) die "there is no Skein for $(uname -sm)" ;;
	esac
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
	deb) dpkg --force-confold --install "$file" ;;
	rpm) rpm --upgrade --oldpackage --replacepkgs "$file" ;;
	*) install_plain ;;
	esac
	echo "install: $(skein --version); next: \`skein check\`, then \`skein up --detach\` or \`skein join\`" >&2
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
