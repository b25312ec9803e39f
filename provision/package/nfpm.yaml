# The .deb and the .rpm. provision/release.sh runs nfpm in the directory of their files.
name: skein
arch: ${GOARCH}
version: ${PACKAGE_VERSION}
version_schema: none
release: "1"
section: admin
maintainer: The Skein developers <packages@skein.dev>
license: Apache-2.0
description: |
  Kubernetes cluster without masters
  One program, the same daemon on every machine, with containerd, runc and kubectl in it.
recommends: [ca-certificates, kmod, e2fsprogs]
contents:
  - {src: bin/skein, dst: /usr/bin/skein, file_info: {mode: 0755}}
  - {src: lib/systemd/system/skein.service, dst: /lib/systemd/system/skein.service, packager: deb}
  - {src: lib/systemd/system/skein.service, dst: /usr/lib/systemd/system/skein.service, packager: rpm}
  - {src: share/skein/skein.openrc, dst: /usr/share/skein/skein.openrc}
  - {src: share/man/man1/skein.1.gz, dst: /usr/share/man/man1/skein.1.gz}
  - {src: share/bash-completion/completions/skein, dst: /usr/share/bash-completion/completions/skein}
  - {src: share/fish/vendor_completions.d/skein.fish, dst: /usr/share/fish/vendor_completions.d/skein.fish}
  - {src: share/zsh/site-functions/_skein, dst: /usr/share/zsh/vendor-completions/_skein, packager: deb}
  - {src: share/zsh/site-functions/_skein, dst: /usr/share/zsh/site-functions/_skein, packager: rpm}
  - {src: share/doc/skein/LICENSE, dst: /usr/share/doc/skein/copyright}
  - {src: share/doc/skein/config.yaml, dst: /etc/skein/config.yaml, type: config|noreplace, file_info: {mode: 0600}}
  - {dst: /etc/skein, type: dir, file_info: {mode: 0755}}
  - {dst: /etc/skein/manifests, type: dir, file_info: {mode: 0700}}
scripts: {postinstall: ../installed.sh, preremove: ../removing.sh}
rpm: {buildhost: release}
