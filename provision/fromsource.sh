#!/bin/sh
# Does the work of `make install` and `make uninstall`, which set PREFIX and DESTDIR.
#
#   provision/fromsource.sh check | install BINARY | uninstall
#
# With DESTDIR it only writes files. Without it, root also gets the service set up as by a package,
# and any other user gets the files below PREFIX alone.
set -eu
cd "$(dirname "$0")/.."
umask 022

die() {
	echo "install: $1" >&2
	echo "hint: $2" >&2
	exit 1
}

case $PREFIX in
*[!A-Za-z0-9/._+-]* | [!/]* | "") die "PREFIX=$PREFIX is not a plain absolute path" "use one such as /usr/local or /opt/skein" ;;
esac
PREFIX=${PREFIX%/}
root=$DESTDIR$PREFIX
case $PREFIX in
/usr | /usr/local) unit=$root/lib/systemd/system/skein.service ;;
*) unit=$DESTDIR/etc/systemd/system/skein.service ;; # systemd does not look below other prefixes
esac
scope=machine
if [ -n "$DESTDIR" ]; then
	scope=staging
elif [ "$(id -u)" != 0 ]; then
	scope=user
fi
shared="share/doc/skein/LICENSE share/doc/skein/config.yaml share/skein/skein.openrc share/man/man1/skein.1.gz
	share/bash-completion/completions/skein share/zsh/site-functions/_skein share/fish/vendor_completions.d/skein.fish"

check_target() {
	dir=$root/bin
	while [ ! -d "$dir" ]; do dir=$(dirname "$dir"); done
	[ -w "$dir" ] || die "you may not write to $dir" "run it as root, or choose another PREFIX"
	[ $scope = machine ] || return 0
	if dpkg-query --search "$root/bin/skein" >/dev/null 2>&1 || rpm --query --file "$root/bin/skein" >/dev/null 2>&1; then
		die "$root/bin/skein belongs to a package" "upgrade or remove it with the package manager"
	fi
}

# With two binaries, the shell might find one and the service the other.
check_alone() {
	[ $scope = machine ] || return 0
	for other in /usr/bin/skein /usr/local/bin/skein; do
		if [ -e $other ] && [ "$(readlink -f $other)" != "$(readlink -f "$root/bin/skein")" ]; then
			die "$other is installed already" "remove it first, or upgrade it the way it was installed"
		fi
	done
}

# place MODE FILE TARGET replaces the target by a rename, because the old binary may be running.
place() {
	mkdir -p "$(dirname "$3")"
	install -m "$1" "$2" "$3.new"
	mv -f "$3.new" "$3"
}

install_files() {
	work=$(mktemp -d)
	trap 'rm -rf "$work"' EXIT
	provision/package/stage.sh "$(realpath "$1")" "$work"
	count=1 # of packages, as rpm tells installed.sh
	[ ! -e "$unit" ] || count=2
	place 0755 "$1" "$root/bin/skein"
	for file in $shared; do place 0644 "$work/$file" "$root/$file"; done
	if [ $scope = user ]; then
		echo "install: $root/bin/skein is installed without a service, which only root can set up" >&2
		return
	fi
	sed -E "s#^(Exec[A-Za-z]*=[-+]*)skein #\\1$PREFIX/bin/skein #" "$work/lib/systemd/system/skein.service" >"$work/unit"
	place 0644 "$work/unit" "$unit"
	mkdir -p "$DESTDIR/etc/skein"
	[ -d "$DESTDIR/etc/skein/manifests" ] || mkdir -m 0700 "$DESTDIR/etc/skein/manifests"
	[ -e "$DESTDIR/etc/skein/config.yaml" ] || place 0600 provision/package/config.yaml "$DESTDIR/etc/skein/config.yaml"
	[ $scope = machine ] || return 0
	PATH=$root/bin:$PATH sh provision/package/installed.sh $count
	echo "install: $("$root/bin/skein" --version) is in $root/bin; next: \`skein check\`, then \`skein up --detach\` or \`skein join\`" >&2
}

uninstall_files() {
	[ -e "$root/bin/skein" ] || die "there is no $root/bin/skein" "give the PREFIX and DESTDIR that it was installed with"
	[ $scope != machine ] || PATH=$root/bin:$PATH sh provision/package/removing.sh remove
	for file in $shared bin/skein.previous bin/skein.next bin/skein; do rm -f "$root/$file"; done
	rmdir "$root/share/doc/skein" "$root/share/skein" 2>/dev/null || true # they may hold files of the administrator
	[ $scope = user ] || rm -f "$unit"
	if [ $scope = machine ] && [ -d /run/systemd/system ]; then
		systemctl daemon-reload
	fi
}

check_target
case $1 in
check) check_alone ;;
install) install_files "$2" ;;
uninstall) uninstall_files ;;
esac
