#!/usr/bin/env bash
# Makes the files of a release from a commit; docs/install.md lists them.
#
#   [RELEASE_CLIENTS='OS/ARCH...'] provision/release.sh DIRECTORY COMMIT ARCH...
#
# Nothing of the working tree, the clock or the paths of this machine gets into them: the same commit gives
# the same bytes wherever Go and the packages of provision/deps.sh have the same versions.
set -euo pipefail
shopt -s inherit_errexit
self=$(realpath "$0")
cd "$(dirname "$0")/.."

mkdir -p "$1"
out=$(realpath "$1")
commit=$(git rev-parse --verify "$2^{commit}")
shift 2
[[ -z $(ls -A "$out") ]] || { echo "release: $out is not empty" >&2 && exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022
export LC_ALL=C TZ=UTC GOFLAGS="-buildvcs=false -trimpath ${RELEASE_GOFLAGS:-}" CGO_ENABLED=0 RUNC_LINK=static
SOURCE_DATE_EPOCH=$(git show -s --format=%ct "$commit")
export SOURCE_DATE_EPOCH
git clone --quiet --shared --no-checkout . "$work/src"
git -C "$work/src" checkout --quiet --detach "$commit"
cd "$work/src"
if ! cmp -s "$self" provision/release.sh; then # only the commit's own script knows its files
	provision/release.sh "$out" "$commit" "$@"
	exit
fi
native=$(go env GOHOSTARCH)
# Package managers must see which of two is the later.
version=$(make -s version)
PACKAGE_VERSION=$(sed -E "s/^v//; s/\+skein\./+$(date -d "@$SOURCE_DATE_EPOCH" +%Y%m%d%H%M%S).g/" <<<"$version")
export PACKAGE_VERSION

archive() {
	tar --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --format=gnu -c "$@"
}

# build ARCH leaves the program in $work/skein-ARCH, and the small ones in $work/programs-ARCH.
build() {
	echo "release: building for $1" >&2
	local cc=gcc triplet
	triplet=$(sed 's/amd64/x86_64/; s/arm64/aarch64/' <<<"$1")-linux-gnu
	[[ $1 == "$native" ]] || cc=$triplet-gcc
	make -s programs-clean
	GOARCH=$1 CC=$cc PKG_CONFIG_LIBDIR=/usr/lib/$triplet/pkgconfig make -s -o deps build
	mv bin/skein "$work/skein-$1"
	cp -r build/programs "$work/programs-$1"
}

# The files below /usr that are the same for all machines.
write_common() {
	provision/package/stage.sh "$work/skein-$native" "$work/tree/skein"
	install -m 0755 provision/package/{installed,removing}.sh "$work/tree"
}

package() {
	echo "release: packing for $1" >&2
	install -m 0755 "$work/skein-$1" "$out/skein-$1"
	install -D -m 0755 "$work/skein-$1" "$work/tree/skein/bin/skein"
	find "$work/tree" -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
	archive -C "$work/tree" skein installed.sh | gzip -n >"$out/skein-$1.tar.gz"
	for kind in deb rpm; do
		(cd "$work/tree/skein" && GOARCH=$1 "$nfpm" package -f "$work/src/provision/package/nfpm.yaml" -p $kind -t "$out/skein-$1.$kind" >/dev/null)
	done
	"$work/release" image "$1" "$PACKAGE_VERSION" "$out/skein-$1" "$out/skein-$1.oci.tar"
	"$work/release" sbom "$version" "$out/skein-$1" "$work/programs-$1"/{guard,cni,containerd-shim-runc-v2,runc} >"$out/skein-$1.cdx.json"
}

# All that a machine without the internet needs. The examples' images have programs of this machine.
bundle() {
	local dir=$work/bundle-$1/skein
	mkdir -p "$dir/images"
	cp "$out"/{install.sh,skein-"$1".{deb,rpm,tar.gz}} "$dir"
	cp "$out/skein-$1.oci.tar" "$dir/images"
	if [[ $1 == "$native" ]]; then
		go run ./examples/images "$dir/images" >/dev/null
		mkdir "$dir/examples" && cp -r examples/hello "$dir/examples"
	fi
	archive -C "$dir/.." skein >"$out/skein-$1.airgap.tar"
}

# build_client OS ARCH
build_client() {
	echo "release: building the client for $1/$2" >&2
	GOOS=$1 GOARCH=$2 make -s client
	install -m 0755 bin/skein-client-"$1-$2"* "$out"
}

nfpm=$(cd tools/nfpm && go tool -n nfpm)
go build -o "$work/release" ./cmd/release
for arch in $(printf '%s\n' "$native" "$@" | awk '!seen[$0]++'); do build "$arch"; done
write_common
for arch; do package "$arch"; done
sums=$(cd "$out" && sha256sum -- *.deb *.rpm *.tar.gz)
script=$(<provision/package/install.sh)
echo "${script/@SUMS@/$sums}" >"$out/install.sh"
for arch; do bundle "$arch"; done
for platform in ${RELEASE_CLIENTS:-}; do build_client "${platform%/*}" "${platform#*/}"; done
cd "$out"
sums=$(sha256sum -- *)
echo "$sums" >SHA256SUMS
echo "release: $version is in $out" >&2
