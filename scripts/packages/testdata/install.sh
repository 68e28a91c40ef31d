# Installs a deb, upgrades it to the next version, and then removes and purges it.
export DEBIAN_FRONTEND=noninteractive
kept() { grep -qx MUSTER_ZONE=a /etc/muster/muster.env && grep -qx samples /var/lib/muster/store_id; }

dpkg --no-triggers -i /muster_1.0.0_*.deb >/said
grep -q 'muster is installed but not started' /said
(cd /usr/share/muster && ls monitoring/rules.yml monitoring/cluster.json examples/grafana.yml CHANGELOG.md)
test "$(stat -c '%U:%G %a' /var/lib/muster /etc/muster)" = "muster:muster 700
root:muster 750"

# Without systemd, the command that the package prints must start the server with the settings in muster.env.
cp /etc/muster/muster.env /unchanged
cat >>/etc/muster/muster.env <<'END'
MUSTER_NODE_NAME=named
MUSTER_REMOTE_WRITE_ADDRESS=127.0.0.1:0
MUSTER_HTTP_ADDRESS=127.0.0.1:0
MUSTER_GRPC_ADDRESS=127.0.0.1:0
MUSTER_PEER_ADDRESS=127.0.0.1:0
END
sed -n 's/.* then run: //p' /said >/start
sh /start &
until muster health; do kill -0 $! || exit; sleep 0.1; done
muster cluster init --replication-factor 1 | grep named
kill "$(head -n 1 /var/lib/muster/lock)"
wait $! || true
rm -r /var/lib/muster/*
cat /unchanged >/etc/muster/muster.env

# A Kubernetes volume is owned by root and the user's group.
install -d -g muster -m 2775 /volume
su muster -s /bin/sh -c '
  export MUSTER_DATA_DIR=/volume
  any=127.0.0.1:0
  muster server --remote-write.address $any --http.address $any --grpc.address $any --peer.address $any &
  until muster health; do kill -0 $! || exit; sleep 0.1; done
  kill $!
  wait $!'

echo samples >/var/lib/muster/store_id
echo MUSTER_ZONE=a >>/etc/muster/muster.env
# Image builds and system upgrades forbid restarts through policy-rc.d.
mkdir -p /run/systemd/system
printf '#!/bin/sh\necho "$*" >>/asked\n' >/usr/local/bin/systemctl
printf '#!/bin/sh\necho "$*" >>/policy\nexit 101\n' >/usr/sbin/policy-rc.d
chmod +x /usr/local/bin/systemctl /usr/sbin/policy-rc.d
dpkg --no-triggers -i /muster_1.1.0_*.deb >/said
grep -q muster /policy
grep -qx daemon-reload /asked
test -z "$(grep restart /asked)"
rm /usr/sbin/policy-rc.d
dpkg --no-triggers -i /muster_1.1.0_*.deb >/said
grep -qx 'try-restart muster.service' /asked
rm -r /run/systemd
test "$(muster)" = upgraded
kept
test -z "$(grep 'muster is installed' /said)"

dpkg --no-triggers --remove muster
test ! -e /usr/bin/muster
kept

dpkg --no-triggers --purge muster >/said
grep -q 'samples are kept in /var/lib/muster' /said
grep -qx samples /var/lib/muster/store_id
test ! -e /etc/muster
