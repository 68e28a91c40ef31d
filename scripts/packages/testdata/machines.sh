# Boots copies of this machine with systemd: machine N at 10.0.0.N for each N in $machines. They can
# reach only each other. The caller's function prepare N ROOT edits a machine's files before it boots.
# Runs inside copy.sh. The machines are killed when the script exits.

cat >/usr/local/bin/on <<'END'
#!/bin/sh
# on N COMMAND... runs a command on machine N.
boot=$(cat /mnt/$1/pid) && shift
exec nsenter --all --target "$(pgrep -P "$boot")" "$@"
END
chmod +x /usr/local/bin/on

# Each machine needs a cgroup. The cgroups are the only state outside the overlay, so remove them on exit.
groups="/sys/fs/cgroup /sys/fs/cgroup/systemd /sys/fs/cgroup/unified"
finish() {
  cat /mnt/*/pid | xargs -r -n 1 pkill -KILL -P || true
  wait
  for group in $groups; do
    find $group/muster-test-* -depth -type d -exec rmdir {} + || true
  done 2>/dev/null
}
trap finish EXIT

boot() {
  for group in $groups; do
    [ ! -e $group/cgroup.procs ] || { mkdir -p $group/muster-test-$1 && sh -c 'echo $PPID' >$group/muster-test-$1/cgroup.procs; }
  done
  exec systemd-nspawn --quiet --boot --directory=/mnt/$1/root --machine=m$1 --network-namespace-path=/run/netns/m$1 \
    --register=no --keep-unit --console=pipe </dev/null >/mnt/$1/console 2>&1
}

# check_units N exits if one of $units has failed on machine N, or if N cannot finish booting.
check_units() {
  failed=$(on $1 systemctl list-units --failed --plain --no-legend $units | cut -d' ' -f1)
  if [ "$(on $1 systemctl is-system-running)" = maintenance ]; then
    failed="emergency.target $(on $1 systemctl list-units --failed --plain --no-legend | cut -d' ' -f1)"
  fi
  [ -n "$failed" ] || return 0
  on $1 systemctl status --no-pager $failed || true
  echo "machine $1: failed units:" $failed
  exit 1
}

mount -t tmpfs tmpfs /mnt
ip link add machines type bridge
ip link set machines up
for n in $machines; do
  ip netns add m$n
  ip link add m$n type veth peer name eth0 netns m$n
  ip link set m$n master machines up
  ip -n m$n address add 10.0.0.$n/24 dev eth0
  ip -n m$n link set eth0 up
  ip -n m$n link set lo up
  ip -n m$n route add default dev eth0

  root=/mnt/$n/root
  mkdir -p /mnt/$n/upper /mnt/$n/work $root
  mount -t overlay overlay -o lowerdir=/,upperdir=/mnt/$n/upper,workdir=/mnt/$n/work $root || exit 77
  # The copy starts none of this machine's services, SysV scripts and mounts.
  rm -rf $root/etc/systemd/system/*.wants $root/etc/systemd/system/*.requires $root/etc/rc?.d/* $root/etc/rc.local $root/etc/fstab
  find $root/lib/systemd/system/multi-user.target.wants -type l ! -name 'systemd-*' ! -name 'dbus*' -delete
  : >$root/etc/machine-id
  echo m$n >$root/etc/hostname
  prepare $n $root
  boot $n &
  echo $! >/mnt/$n/pid
done

# Check only these units, because other packages on the host may have units that fail in a copy.
units='basic.target multi-user.target systemd-journald.service muster.service cloud-init-local.service cloud-init.service cloud-config.service cloud-final.service'
for n in $machines; do
  until on $n systemctl is-active multi-user.target && [ -z "$(on $n systemctl list-jobs --no-legend $units)" ]; do
    kill -0 "$(cat /mnt/$n/pid)" || { cat /mnt/$n/console; exit 1; }
    check_units $n
    sleep 0.2
  done
  check_units $n
done
