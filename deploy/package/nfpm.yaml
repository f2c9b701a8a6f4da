# The .deb and the .rpm. "make release" fills in the variables, and runs nfpm in the repository's root.
name: btrlog
arch: ${ARCH}
version: ${VERSION}
version_schema: none
release: "1"
section: database
maintainer: The BtrLog authors
homepage: https://github.com/btrlog/btrlog
license: Apache-2.0
description: |-
  Replicated write-ahead log
  This package has the log node and the command that manages a cluster.
recommends:
  - systemd
  - ca-certificates
contents:
  - {src: "${STAGE}/btrlog", dst: /usr/bin/btrlog, expand: true, file_info: {mode: 0755}}
  - {src: "${STAGE}/btrlog.1.gz", dst: /usr/share/man/man1/btrlog.1.gz, expand: true, file_info: {mode: 0644}}
  - src: deploy/package/completions/btrlog.bash
    dst: /usr/share/bash-completion/completions/btrlog
    file_info: {mode: 0644}
  - src: deploy/package/completions/btrlog.fish
    dst: /usr/share/fish/vendor_completions.d/btrlog.fish
    file_info: {mode: 0644}
  - src: deploy/package/completions/btrlog.zsh
    dst: /usr/share/zsh/vendor-completions/_btrlog
    packager: deb
    file_info: {mode: 0644}
  - src: deploy/package/completions/btrlog.zsh
    dst: /usr/share/zsh/site-functions/_btrlog
    packager: rpm
    file_info: {mode: 0644}
  - {src: deploy/package/btrlog.service, dst: /usr/lib/systemd/system/btrlog.service, file_info: {mode: 0644}}
  - src: deploy/package/btrlog-kafka.service
    dst: /usr/lib/systemd/system/btrlog-kafka.service
    file_info: {mode: 0644}
  - src: deploy/package/btrlog-mirror.service
    dst: /usr/lib/systemd/system/btrlog-mirror.service
    file_info: {mode: 0644}
  - {src: deploy/package/sysusers.conf, dst: /usr/lib/sysusers.d/btrlog.conf, file_info: {mode: 0644}}
  - {dst: /etc/btrlog, type: dir, file_info: {mode: 0755}}
  - {src: deploy/package/btrlog.conf, dst: /etc/btrlog/btrlog.conf, type: config|noreplace, file_info: {mode: 0644}}
  - src: deploy/package/needrestart.conf
    dst: /etc/needrestart/conf.d/btrlog.conf
    type: config|noreplace
    file_info: {mode: 0644}
  - {dst: /usr/share/doc/btrlog, type: dir, file_info: {mode: 0755}}
  - {src: LICENSE, dst: /usr/share/doc/btrlog/copyright, file_info: {mode: 0644}}
  - {src: "${STAGE}/notices", dst: /usr/share/doc/btrlog/third-party-notices, expand: true, file_info: {mode: 0644}}
  - {src: docs/install.md, dst: /usr/share/doc/btrlog/install.md, file_info: {mode: 0644}}
scripts:
  postinstall: deploy/package/postinstall
  preremove: deploy/package/preremove
  postremove: deploy/package/postremove
deb:
  compression: gzip
rpm:
  compression: gzip
  buildhost: reproducible
