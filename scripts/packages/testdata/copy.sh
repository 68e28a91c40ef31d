#!/bin/sh
# Runs the script from standard input as root on an in-memory overlay copy of this machine, without a
# network. File arguments, and the contents of directory arguments, are copied to / first. It must run
# in its own namespaces. Exit code 77 means that the overlay could not be mounted.
set -eu
mount -t tmpfs tmpfs /mnt || exit 77
mkdir /mnt/upper /mnt/work /mnt/root
# Without xino, a directory gets a new inode number when it leaves the cache, and tar reports it as renamed.
mount -t overlay overlay -o lowerdir=/,upperdir=/mnt/upper,workdir=/mnt/work,xino=on /mnt/root || exit 77
mount -t proc proc /mnt/root/proc
mount --rbind /sys /mnt/root/sys
mount --bind /dev /mnt/root/dev
ip link set lo up
for file; do
  if [ -d "$file" ]; then
    tar -C "$file" -c . | tar -C /mnt/root -x --keep-directory-symlink
  else
    cp "$file" /mnt/root/
  fi
done
rm -f /mnt/root/var/lib/man-db/auto-update # otherwise dpkg spends half a minute indexing man pages
cd /mnt/root
pivot_root . mnt
umount -l /mnt
exec sh -eux
