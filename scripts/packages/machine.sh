#!/usr/bin/env bash
# Unpacks the Debian packages that the installation tests need into the directory $1: systemd-nspawn,
# cloud-init, Ansible, Podman and rpm. If they are unavailable, it prints a notice and the tests are skipped.
set -uo pipefail

unpack() {
  local packages
  # Skip installed packages, because the tests run on an overlay copy of this machine.
  packages=$(apt-get install --simulate --no-install-recommends systemd-container cloud-init ansible-core podman rpm |
    awk '$1 == "Inst" && $3 !~ /^\[/ {print $2}')
  mkdir "$1.new" && cd "$1.new" && apt-get download $packages || return
  for package in *.deb; do
    dpkg-deb -x "$package" . && rm "$package" || return
  done
}

[ ! -d "$1" ] || exit 0
mkdir -p "$(dirname "$1")"
for update in true "apt-get update -qq"; do
  rm -rf "$1.new"
  if $update && (unpack "$1"); then mv "$1.new" "$1"; exit; fi
done >"$1.log" 2>&1
echo "not run: cannot download the packages for the installation tests ($(tail -1 "$1.log")); containers, the rpm, cloud-init and Ansible are not tested" >&2
exit 0
