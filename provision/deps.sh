#!/usr/bin/env bash
# Installs what is missing of the packages that the build and the tests need. It is quick, and needs
# neither the network nor root, when all is there. On other systems than Debian it names the packages.
#
#   provision/deps.sh build  what `make build` and `make install` need
#   provision/deps.sh lab    what `make up` needs
#   provision/deps.sh        what `make test` needs
#   provision/deps.sh lint   what `make lint` needs
#   provision/deps.sh vm     what `make test-vm` needs as well
#   provision/deps.sh vagrant  what `make test-vagrant` needs as well
#   provision/deps.sh ansible  what `make test-provisioning` needs as well
#   provision/deps.sh browser  what `make browser` needs as well, beside Node.js
#   provision/deps.sh syslog   the receiver that `make nightly` forwards logs to
#   provision/deps.sh volumes  what `make test-volumes` needs as well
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

cd "$(dirname "$0")/.."

die() {
	printf 'deps: %s\n' "$@" >&2
	exit 1
}

check_go() {
	local want have
	want=$(awk '$1 == "go" { print $2 }' go.mod)
	local remedy="install Go $want or newer from https://go.dev/dl"
	[[ -z ${SUDO_USER:-} ]] || remedy+="; if you have it, keep your PATH: sudo env \"PATH=\$PATH\" make ..."
	command -v go >/dev/null || die "Go was not found" "$remedy"
	have=$(go env GOVERSION) || die "Go does not work here" "$remedy" # from 1.21 on, it fetches the version in go.mod
	printf '%s\n' "go$want" "$have" | sort -CV || die "$have is too old" "$remedy"
}

[[ $(uname -s) == Linux ]] || die "a peer is built and runs only on Linux, and this is $(uname -s)" \
	"use a virtual machine, or build the client alone with \`make client\`"
[[ ${1:-} != lab ]] || provision/labcheck.sh
check_go

# Debian and its derivatives get their packages installed. Elsewhere dpkg may exist without managing anything.
# shellcheck source=/dev/null
case " $(. "${OS_RELEASE:-/etc/os-release}" && echo "${ID:-} ${ID_LIKE:-}") " in
*" debian "* | *" ubuntu "*) family=debian ;;
*" fedora "* | *" rhel "*) family=fedora ;;
*" arch "*) family=arch ;;
*) family=other ;;
esac

has() { command -v "$1" >/dev/null; }
has_library() { has gcc && [[ $(gcc -print-file-name="$1") == /* ]]; }
has_static() { has "$1" && ! ldd "$(command -v "$1")" &>/dev/null; }

# need TEST ARGUMENT DEBIAN FEDORA ARCH notes the package that is missing if the test fails.
missing=()
need() {
	"$1" "$2" && return
	case $family in
	debian) missing+=("$3") ;;
	fedora) missing+=("$4") ;;
	arch) missing+=("$5") ;;
	*) missing+=("$2") ;;
	esac
}

need has git git git git                                    # the version
need has gcc gcc gcc gcc                                    # runc joins namespaces in C; pause is C
need has pkg-config pkg-config pkgconf-pkg-config pkgconf   # finds libseccomp
need has_library libc.a libc6-dev glibc-static glibc
if [[ $family == fedora || $family == arch || ${RUNC_LINK:-} == dynamic ]]; then
	need has_library libseccomp.so libseccomp-dev libseccomp-devel libseccomp
fi
if [[ ${RUNC_LINK:-} != dynamic && $family != arch ]]; then
	need has_library libseccomp.a libseccomp-dev libseccomp-static -
fi
if [[ ${1:-} == lint ]]; then
	need has shellcheck shellcheck ShellCheck shellcheck
	need has npm npm npm npm # eslint and tsc
fi
if [[ ${1:-} != build && ${1:-} != lint ]]; then
	need has_static busybox busybox-static busybox busybox # the client of examples/hello
fi
if [[ ${1:-} != build && ${1:-} != lab && ${1:-} != lint ]]; then
	PATH=$PATH:/usr/sbin:/sbin
	need has curl curl curl curl                      # a client outside of the lab
	need has dbus-daemon dbus-daemon dbus-daemon dbus # the bus of the tests' stand-in for logind
	need has ip iproute2 iproute iproute2             # tests compare with what ip and nft print
	need has nft nftables nftables nftables
	need has nsenter util-linux util-linux util-linux # tests enter namespaces
	need has mkfs.xfs xfsprogs xfsprogs xfsprogs      # volumes with xfs, and copies that share their blocks
	need has udevadm udev systemd-udev systemd        # tests give pods their links beside udevd
fi

# These are known by their names in Debian only.
packages=(ca-certificates)
foreign=()
if [[ ${1:-} == vm ]]; then
	packages+=(qemu-system-x86 qemu-system-arm qemu-utils qemu-user-static mmdebstrap openssh-client e2fsprogs nbdkit libfaketime)
elif [[ ${1:-} == vagrant ]]; then # libvirt without its system service: the test starts its own
	packages+=(qemu-system-x86 qemu-utils mmdebstrap openssh-client e2fsprogs dnsmasq-base libfaketime
		vagrant vagrant-libvirt libvirt-daemon libvirt-daemon-driver-qemu libvirt-clients)
elif [[ ${1:-} == ansible ]]; then
	packages+=(ansible-core)
elif [[ ${1:-} == browser ]]; then
	packages+=(chromium fonts-inter)
elif [[ ${1:-} == syslog ]]; then
	packages+=(rsyslog rsyslog-gnutls)
elif [[ ${1:-} == volumes ]]; then # qemu-storage-daemon is in one of the first two, by release
	packages+=(qemu-system-common qemu-utils e2fsprogs)
elif [[ ${1:-} == packages ]]; then
	packages+=(debootstrap rpm)
elif [[ ${1:-} == release ]]; then
	for arch in "${@:2}"; do
		[[ $arch != "$(go env GOHOSTARCH)" ]] || continue
		foreign+=("$arch")
		packages+=("gcc-$(sed 's/amd64/x86-64/; s/arm64/aarch64/' <<<"$arch")-linux-gnu" "libc6-dev-$arch-cross" "libseccomp-dev:$arch")
	done
fi

if [[ $family != debian ]]; then
	problems=()
	if ((${#missing[@]} > 0)); then
		case $family in
		fedora) problems+=("packages are missing; as root: dnf install ${missing[*]}") ;;
		arch) problems+=("packages are missing; as root: pacman -S --needed ${missing[*]}") ;;
		*) problems+=("install the packages that provide: ${missing[*]}") ;;
		esac
	fi
	if [[ ${RUNC_LINK:-} != dynamic ]] && ! has_library libseccomp.a; then
		problems+=("if your system has no package with libseccomp.a, as Arch has not, add RUNC_LINK=dynamic to the make command")
	fi
	((${#problems[@]} == 0)) || die "${problems[@]}"
	((${#packages[@]} == 1)) || echo "deps: this is not Debian; install the equivalents of: ${packages[*]}" >&2
	exit 0
fi

for p in "${packages[@]}"; do
	# shellcheck disable=SC2016 # the format is dpkg's
	status=$(dpkg-query -W -f ' ${db:Status-Status}' "$p" 2>/dev/null) || true # one for each architecture
	[[ $status == *" installed"* ]] || missing+=("$p")
done
if ((${#missing[@]} == 0)); then
	exit 0
fi
((EUID == 0)) || die "packages are missing; as root: apt-get install ${missing[*]}"
echo "deps: installing ${missing[*]}" >&2
export DEBIAN_FRONTEND=noninteractive
for arch in "${foreign[@]}"; do
	dpkg --add-architecture "$arch"
done
apt-get update -q >&2
apt-get -o DPkg::Lock::Timeout=300 install -q -y --no-install-recommends "${missing[@]}" >&2
