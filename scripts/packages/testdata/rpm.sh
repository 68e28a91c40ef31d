# Installs, upgrades and removes the rpm. Dependency checks are disabled, because rpm does not
# know which Debian packages are installed.
rpm --install --nodeps /muster-1.0.0*.rpm
muster version
id muster
[ "$(stat -c %U:%G:%a /var/lib/muster)" = muster:muster:700 ]
man -w muster-server
echo MUSTER_ZONE=mine >>/etc/muster/muster.env
touch /var/lib/muster/store_id
rpm --upgrade --nodeps /muster-1.1.0*.rpm
muster | grep upgraded
grep MUSTER_ZONE=mine /etc/muster/muster.env
rpm --erase muster
[ -e /var/lib/muster/store_id ] && [ ! -e /usr/bin/muster ]
