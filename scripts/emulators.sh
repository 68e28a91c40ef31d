#!/usr/bin/env bash
# Installs the emulators of Azure Blob Storage and Google Cloud Storage, and links them into BUILD/bin:
#   scripts/emulators.sh BUILD
# An emulator that cannot be installed is reported, and its tests are skipped. Azurite needs Node.js 26 and npm.
set -uo pipefail

azurite=3.38.0
fake_gcs_server=v1.56.1

install_azurite() {
  npm install --prefix "$1" --ignore-scripts --no-audit --no-fund --no-update-notifier --engine-strict "azurite@$azurite"
}

install_fake_gcs_server() {
  GOBIN=$1 "${GO:-go}" install "github.com/fsouza/fake-gcs-server@$fake_gcs_server"
}

# provide INSTALLER DIRECTORY PATH runs the installer, unless the directory already has the program at that path.
provide() {
  local name=${3##*/}
  rm -f "$build/bin/$name"
  if [ -x "$build/$2/$3" ] || "$1" "$build/$2" >"$build/$name.log" 2>&1; then
    ln -s "../$2/$3" "$build/bin/$name"
  else
    rm -rf "${build:?}/$2"
    echo "not run: the tests with $name, which cannot be installed: see $build/$name.log" >&2
  fi
}

mkdir -p "$1/bin" || exit
build=$(cd "$1" && pwd)
provide install_azurite "azurite-$azurite" node_modules/.bin/azurite-blob
provide install_fake_gcs_server "fake-gcs-server-$fake_gcs_server" fake-gcs-server
