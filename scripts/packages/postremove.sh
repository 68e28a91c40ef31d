#!/bin/sh
# Runs after a removal. Samples are never deleted, because the cluster may still need this replica.
set -e
case "$1" in remove | purge | 0) ;; *) exit 0 ;; esac
[ ! -d /run/systemd/system ] || systemctl daemon-reload
[ "$1" != remove ] || exit 0 # on Debian, the directory is cleaned up only by a purge
[ ! -d /var/lib/muster ] || rmdir /var/lib/muster 2>/dev/null ||
  echo "muster: the samples are kept in /var/lib/muster"
