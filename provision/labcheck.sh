#!/usr/bin/env bash
# Fails if `make up` would, for want of root or of disk space, after minutes of compiling.
set -euo pipefail
cd "$(dirname "$0")/.."

if (($(id -u) != 0)); then
	echo "make up needs root: the lab's peers have their own namespaces, cgroups and packet filter rules" >&2
	# shellcheck disable=SC2016 # for the user's shell
	echo 'hint: sudo env "PATH=$PATH" make up' >&2
	exit 1
fi

# want DIRECTORY MIB adds to what the file system of a directory, which need not exist yet, must have free.
declare -A wanted free names
want() {
	local dir=$1 available mount
	while [[ ! -d $dir ]]; do dir=$(dirname "$dir"); done
	read -r _ _ _ available _ mount < <(df -Pk "$dir" | tail -n 1)
	free[$mount]=$((available / 1024))
	wanted[$mount]=$((${wanted[$mount]:-0} + $2))
	names[$mount]+=" $1"
}

want /var/lib/skein-lab 1000
want "$PWD" 300
if [[ ! -e bin/skein ]] && command -v go >/dev/null; then # the first build fills Go's caches
	want "$(go env GOMODCACHE)" 1000
	want "$(go env GOCACHE)" 3000
fi
for mount in "${!wanted[@]}"; do
	if ((${free[$mount]} < ${wanted[$mount]})); then
		echo "make up needs ${wanted[$mount]} MiB on $mount, which has ${free[$mount]} MiB free" >&2
		echo "hint: make room for${names[$mount]}" >&2
		exit 1
	fi
done
