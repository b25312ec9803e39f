#!/bin/sh
# Writes the files that are installed beside the binary, as they lie below /usr.
#
#   provision/package/stage.sh BINARY DIRECTORY
set -eu
skein=$1 tree=$2 here=$(dirname "$0")
share=$tree/share

mkdir -p "$tree/lib/systemd/system"
for dir in doc/skein skein man/man1 bash-completion/completions zsh/site-functions fish/vendor_completions.d; do
	mkdir -p "$share/$dir"
done
install -m 0644 "$here/skein.service" "$tree/lib/systemd/system"
install -m 0644 "$here/skein.openrc" "$share/skein"
install -m 0644 "$here/../../LICENSE" "$here/config.yaml" "$share/doc/skein"
"$skein" manual man >"$share/man/man1/skein.1"
gzip -9n "$share/man/man1/skein.1"
"$skein" completion bash >"$share/bash-completion/completions/skein"
"$skein" completion zsh >"$share/zsh/site-functions/_skein"
"$skein" completion fish >"$share/fish/vendor_completions.d/skein.fish"
