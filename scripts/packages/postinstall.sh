#!/bin/sh
# Runs after an installation or upgrade. $1 is "configure" for a deb and a number for an rpm.
set -e
case "$1" in configure | [0-9]*) ;; *) exit 0 ;; esac

getent group muster >/dev/null || groupadd --system muster
getent passwd muster >/dev/null ||
  useradd --system --gid muster --home-dir /var/lib/muster --no-create-home --shell /usr/sbin/nologin muster
[ -d /var/lib/muster ] || install -d -m 0700 -o muster -g muster /var/lib/muster
# Keys and tokens belong in /etc/muster. Keep any owner or mode that an administrator has set.
[ "$(stat -c '%U:%G %a' /etc/muster)" != "root:root 755" ] || { chgrp muster /etc/muster && chmod 0750 /etc/muster; }

if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  case "$1/$2" in
  configure/ | 1/) ;; # the first installation
  *) # Debian's deb-systemd-invoke honors policy-rc.d, which image builds and system upgrades use to forbid restarts.
    restart=$(command -v deb-systemd-invoke || echo systemctl)
    "$restart" try-restart muster.service || echo "muster failed to restart: see journalctl -u muster" ;;
  esac
  start="systemctl enable --now muster"
else
  # Only root may read muster.env.
  start="(set -a; . /etc/muster/muster.env; exec su muster -s /bin/sh -c 'muster server')"
fi
if [ ! -e /var/lib/muster/store_id ]; then
  echo "muster is installed but not started. Review /etc/muster/muster.env, then run: $start"
  echo "Then create a cluster with \`muster cluster init\`, which shows how other nodes join it."
fi
