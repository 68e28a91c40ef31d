#cloud-config
# Installs a node on a new machine. Replace the secret, the node addresses and the package URL.
write_files:
  - path: /etc/muster/secret
    permissions: "0600"
    content: |
      SECRET-FROM-muster-secret-new
  - path: /etc/muster/muster.env
    permissions: "0600"
    content: |
      MUSTER_CLUSTER_SECRET_FILE=/etc/muster/secret
      MUSTER_BOOTSTRAP_EXPECT=3
      MUSTER_JOIN=10.0.0.1,10.0.0.2,10.0.0.3
runcmd:
  - curl -fsSo /tmp/muster.deb https://packages.example.com/muster_amd64.deb
  - apt-get install -y -o Dpkg::Options::=--force-confold /tmp/muster.deb
  - chown -R muster:muster /etc/muster/secret
  - systemctl enable --now muster
