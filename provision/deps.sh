#!/usr/bin/env bash
# Installs what is missing of the packages that the build and the tests need.
# It asks dpkg only, so it is quick and needs no network and no root when all
# is there.
#
#   provision/deps.sh        what `make build`, `make up` and `make test` need
#   provision/deps.sh vm     what `make test-vm` needs as well
#   provision/deps.sh browser  what `make browser` needs as well, beside Node.js
#   provision/deps.sh syslog   the receiver that `make nightly` forwards logs to
#   provision/deps.sh release ARCH...  what `make release` needs as well, for other machines than this
#   provision/deps.sh packages  what `make test-packages` needs as well
#   provision/deps.sh engines DIR  unpacks Debian's containerd and runc into DIR, for the test of other engines
set -euo pipefail

# They are not installed: that would start a service, whose /run/containerd and /etc/cni the peers
# of other tests want for themselves, and would remove the containerd of a Docker.
if [[ ${1:-} == engines ]]; then
	if [[ -x $2/usr/bin/containerd ]] || ! command -v apt-get >/dev/null; then
		exit 0
	fi
	debs=$(mktemp -d)
	trap 'rm -rf "$debs"' EXIT
	download() { (cd "$debs" && apt-get download -qq -o APT::Sandbox::User="$(id -un)" containerd runc); }
	download 2>/dev/null || { apt-get update -q >&2 && download; }
	mkdir -p "$2"
	dpkg-deb -x "$debs"/runc_*.deb "$2"
	dpkg-deb -x "$debs"/containerd_*.deb "$2"
	exit 0
fi

packages=(
	gcc libc6-dev       # runc joins namespaces in C; pause is C
	libseccomp-dev      # runc, for the RuntimeDefault profile
	busybox-static      # the client of examples/hello
	curl                # a client outside of the lab
	dbus-daemon         # the bus of the tests' stand-in for logind
	iproute2 nftables   # tests compare with what ip and nft print
	util-linux          # tests enter namespaces with nsenter
	xfsprogs            # volumes with xfs, and copies that share their blocks
	udev                # tests give pods their links beside udevd
	ca-certificates git # the Go modules, the version
)
foreign=()
if [[ ${1:-} == vm ]]; then
	packages+=(qemu-system-x86 qemu-system-arm qemu-utils qemu-user-static mmdebstrap openssh-client e2fsprogs nbdkit)
elif [[ ${1:-} == browser ]]; then
	packages+=(chromium fonts-inter)
elif [[ ${1:-} == syslog ]]; then
	packages+=(rsyslog rsyslog-gnutls)
elif [[ ${1:-} == packages ]]; then
	packages+=(debootstrap rpm)
elif [[ ${1:-} == release ]]; then
	for arch in "${@:2}"; do
		[[ $arch != "$(go env GOHOSTARCH)" ]] || continue
		foreign+=("$arch")
		packages+=("gcc-$(sed 's/amd64/x86-64/; s/arm64/aarch64/' <<<"$arch")-linux-gnu" "libc6-dev-$arch-cross" "libseccomp-dev:$arch")
	done
fi

if ! command -v go >/dev/null; then
	echo "deps: go: not found; install Go 1.26 or newer (https://go.dev/dl)" >&2
	exit 1
fi
if ! command -v dpkg-query >/dev/null; then
	echo "deps: this is no Debian; install the equivalents of: ${packages[*]}" >&2
	exit 0
fi

missing=()
for p in "${packages[@]}"; do
	# shellcheck disable=SC2016 # the format is dpkg's
	status=$(dpkg-query -W -f ' ${db:Status-Status}' "$p" 2>/dev/null) || true # one for each architecture
	[[ $status == *" installed"* ]] || missing+=("$p")
done
if ((${#missing[@]} == 0)); then
	exit 0
fi
if ((EUID != 0)); then
	echo "deps: missing packages; as root: apt-get install ${missing[*]}" >&2
	exit 1
fi
echo "deps: installing ${missing[*]}" >&2
export DEBIAN_FRONTEND=noninteractive
for arch in "${foreign[@]}"; do
	dpkg --add-architecture "$arch"
done
apt-get update -q >&2
apt-get install -q -y --no-install-recommends "${missing[@]}" >&2
