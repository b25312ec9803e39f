#!/usr/bin/env bash
# Unpacks into DIR the outside servers that `make nightly` sends alerts and backups to: Debian's
# Alertmanager and aiosmtpd, and conda-forge's MinIO. They are not installed, which would start services.
#
#   provision/servers.sh DIR
set -euo pipefail

mkdir -p "${1:?want a directory}"
dir=$(realpath "$1")

if [[ ! -x $dir/usr/bin/prometheus-alertmanager ]]; then
	debs=$(mktemp -d)
	trap 'rm -rf "$debs"' EXIT
	download() {
		(cd "$debs" && apt-get download -qq -o APT::Sandbox::User="$(id -un)" python3-{aiosmtpd,attr,public,typing-extensions} prometheus-alertmanager)
	}
	download 2>/dev/null || { apt-get update -q >&2 && download; }
	for deb in "$debs"/python3-*.deb "$debs"/prometheus-*.deb; do
		dpkg-deb -x "$deb" "$dir"
	done
fi

if [[ -x $dir/conda/bin/minio ]]; then
	exit 0
elif command -v micromamba >/dev/null; then
	micromamba create -q -y -p "$dir/conda" -c conda-forge minio-server
else
	echo "servers: the test against MinIO is skipped; install micromamba to run it" >&2
fi
