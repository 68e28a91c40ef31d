# Checks that three machines booted with the cloud-init example form one cluster.
prepare() {
  rm -r $2/etc/cloud/cloud.cfg.d
  # Use only the local data source and the modules that the example needs.
  cat >$2/etc/cloud/cloud.cfg <<'END'
datasource_list: [NoCloud]
network: {config: disabled}
cloud_init_modules: [write-files]
cloud_config_modules: [runcmd]
cloud_final_modules: [scripts-user]
output: {all: '>> /var/log/cloud-init-output.log'}
END
  mkdir -p $2/var/lib/cloud/seed/nocloud
  cp /cloud-init.yml $2/var/lib/cloud/seed/nocloud/user-data
  echo "instance-id: m$1" >$2/var/lib/cloud/seed/nocloud/meta-data
  systemctl --quiet --root=$2 enable cloud-init-local cloud-init cloud-config cloud-final
}
machines="1 2 3"
. /machines.sh
on 1 cloud-init schema --system
on 1 cloud-init status --wait || { on 1 tail -n 50 /var/log/cloud-init-output.log; exit 1; }
until on 1 muster cluster status | grep ' HEALTHY  failure tolerance 1'; do sleep 0.5; done

# systemd must restart a killed node, and a stopped node must exit with status 0.
on 1 systemctl kill --signal KILL muster
until [ "$(on 1 systemctl show -P NRestarts muster)" = 1 ] && on 1 muster health --ready; do sleep 0.2; done
on 1 systemctl stop muster
test "$(on 1 systemctl show -P Result -P ExecMainStatus muster | sort | xargs)" = "0 success"
