#!/usr/bin/env bash
# Puts the third-party programs that integration tests need into BUILD/bin, unless they are
# already on the PATH:
#   scripts/programs.sh BUILD PROGRAM...
# The programs come from Debian packages, which are unpacked rather than installed so that no
# service starts. Debian has no MinIO, which comes from conda-forge if micromamba is installed.
# Unavailable programs are reported, and their tests are skipped.
set -uo pipefail

# unpack NAME extracts a package, and any libraries missing on this machine, into the directory NAME.
unpack() {
  local packages package
  packages=$(apt-get install --simulate --reinstall --no-install-recommends "$1" |
    awk -v name="$1" '$1 == "Inst" && ($2 == name || $2 == name "-common" || $2 ~ /^lib/ && $2 !~ /^libjs-/) {print $2}')
  [ -n "$packages" ] && rm -rf "$1" && mkdir "$1" || return
  (cd "$1" && apt-get download $packages) || return
  for package in "$1"/*.deb; do
    dpkg-deb -x "$package" "$1" && rm "$package" || return
  done
  # The documentation has examples in Go, which `./...` would match.
  rm -rf "$1/usr/share/doc"
  # Debian's Alertmanager has no flag for the directory of its templates. Replace that path with one of the same
  # length, which leads to the directory that the launcher opens as descriptor 9.
  if [ "$1" = prometheus-alertmanager ]; then
    LC_ALL=C sed -i 's|/usr/share/prometheus/alertmanager|/dev/fd/9//prometheus/alertmanager|g' "$1/usr/bin/$1"
  fi
}

install_minio() {
  command -v micromamba >/dev/null || { echo "install it, or micromamba"; return 1; }
  rm -rf minio && micromamba create -y -q -p "$PWD/minio" --override-channels -c conda-forge minio-server && ln -sf ../minio/bin/minio bin/minio
}

skip() {
  echo "not run: the tests with a real $1, which cannot be installed ($(tail -1 "$1.log"))" >&2
}

mkdir -p "$1/bin" && cd "$1" || exit
shift
for name; do
  package=$name
  [ "$name" = promtool ] && package=prometheus
  [ "$name" = vmagent ] && package=victoria-metrics
  if command -v "$name" >/dev/null || [ -x "bin/$name" ]; then continue; fi
  if [ "$name" = minio ]; then
    install_minio >minio.log 2>&1 || skip minio
  elif { [ -x "bin/$package" ] || unpack "$package" || { [ "$(id -u)" = 0 ] && apt-get update -qq && unpack "$package"; }; } >"$name.log" 2>&1; then
    cat >"bin/$name" <<END
#!/bin/sh
# Starts $name with its own libraries.
root=\$(dirname "\$0")/../$package
program=\$root/usr/lib/$name/$name # bypass any launcher script, which would look in the real /usr/lib
[ -x "\$program" ] || program=\$(echo "\$root"/usr/*bin/$name)
# Some libraries keep private dependencies in subdirectories.
libraries=\$(find "\$root/usr/lib" "\$root/lib" -name '*.so*' -printf '%h\n' 2>/dev/null | sort -u | paste -sd:)
[ $name != prometheus-alertmanager ] || exec 9<"\$root/usr/share"
exec env LD_LIBRARY_PATH="\$libraries" "\$program" "\$@"
END
    chmod +x "bin/$name"
  else
    skip "$name"
  fi
done
exit 0
