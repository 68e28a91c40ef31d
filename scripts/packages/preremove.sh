#!/bin/sh
# Stops the service before a removal ($1 is "remove" for a deb and 0 for an rpm), but not before an upgrade.
set -e
case "$1" in remove | 0) ;; *) exit 0 ;; esac
[ ! -d /run/systemd/system ] || systemctl --no-reload disable --now muster.service
