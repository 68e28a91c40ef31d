# Prepares Podman, which replaces Docker for the commands in docs/install.md.
mkdir -p /var/lib/containers build/image
mv /*.tar build/image/
mount -t tmpfs tmpfs /var/lib/containers
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /dev/shm
mount -t tmpfs tmpfs /sys/fs/cgroup # Podman runs with cgroups disabled
printf '[containers]\ncgroups = "disabled"\n' >/etc/containers/containers.conf
