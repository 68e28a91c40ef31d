# The deb and the rpm. `make packages` sets the variables; the stage directory holds the files of every package.
name: muster
version: ${PACKAGE_VERSION}
version_schema: none
arch: ${PACKAGE_ARCH}
section: net
priority: optional
maintainer: The muster authors <https://github.com/muster-metrics/muster/issues>
description: |
  Clustered, multi-tenant receiver for Prometheus remote write.
  Its nodes replicate samples by quorum and keep one Prometheus TSDB for each tenant.
homepage: https://github.com/muster-metrics/muster
license: Apache-2.0
umask: 0o022
contents:
  - {expand: true, src: "${PACKAGE_STAGE}/muster", dst: /usr/bin/muster}
  - {expand: true, src: "${PACKAGE_STAGE}/muster.service", dst: /usr/lib/systemd/system/muster.service}
  - {expand: true, src: "${PACKAGE_STAGE}/muster.env", dst: /etc/muster/muster.env, type: config|noreplace, file_info: {mode: 0600}}
  - {expand: true, src: "${PACKAGE_STAGE}/share/CHANGELOG.md", dst: /usr/share/muster/CHANGELOG.md}
  - {expand: true, src: "${PACKAGE_STAGE}/share/examples/*", dst: /usr/share/muster/examples/}
  - {expand: true, src: "${PACKAGE_STAGE}/share/monitoring/*", dst: /usr/share/muster/monitoring/}
  - {expand: true, src: "${PACKAGE_STAGE}/man/*.gz", dst: /usr/share/man/man1/}
  - {expand: true, src: "${PACKAGE_STAGE}/completion/muster.bash", dst: /usr/share/bash-completion/completions/muster}
  - {expand: true, src: "${PACKAGE_STAGE}/completion/muster.fish", dst: /usr/share/fish/vendor_completions.d/muster.fish}
  - {expand: true, src: "${PACKAGE_STAGE}/completion/muster.zsh", dst: /usr/share/zsh/vendor-completions/_muster, packager: deb}
  - {expand: true, src: "${PACKAGE_STAGE}/completion/muster.zsh", dst: /usr/share/zsh/site-functions/_muster, packager: rpm}
  - {expand: true, src: "${PACKAGE_STAGE}/LICENSE", dst: /usr/share/doc/muster/copyright, packager: deb}
  - {expand: true, src: "${PACKAGE_STAGE}/LICENSE", dst: /usr/share/licenses/muster/LICENSE, type: license, packager: rpm}
scripts:
  postinstall: scripts/packages/postinstall.sh
  preremove: scripts/packages/preremove.sh
  postremove: scripts/packages/postremove.sh
rpm:
  buildhost: localhost
overrides:
  deb:
    depends: [passwd]
    recommends: [ca-certificates]
  rpm:
    depends: [shadow-utils]
    recommends: [ca-certificates]
