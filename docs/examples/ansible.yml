# Installs or upgrades a node on each host in the inventory group muster.
#   muster secret new > secret
#   ansible-playbook -i inventory ansible.yml
- hosts: muster
  become: true
  tasks:
    - name: Copy the package
      copy: {src: muster_amd64.deb, dest: /var/cache/muster.deb}

- hosts: muster
  become: true
  gather_facts: false
  # One host at a time, because upgrades and configuration changes restart the node.
  serial: 1
  tasks:
    - name: Check whether the node is ready
      command: muster health --ready
      register: before
      changed_when: false
      failed_when: false
    - name: Install the package
      apt: {deb: /var/cache/muster.deb}
      notify: Wait
    - name: Copy the secret
      copy: {src: secret, dest: /etc/muster/secret, owner: muster, group: muster, mode: "0600"}
    - name: Write the configuration
      copy:
        dest: /etc/muster/muster.env
        mode: "0600"
        content: |
          MUSTER_CLUSTER_SECRET_FILE=/etc/muster/secret
          MUSTER_BOOTSTRAP_EXPECT={{ groups['muster'] | length }}
          MUSTER_JOIN={{ groups['muster'] | map('extract', hostvars, ['ansible_default_ipv4', 'address']) | join(',') }}
      notify: [Restart, Wait]
    - name: Start muster
      systemd: {name: muster, enabled: true, state: started}
      register: started
  handlers:
    - name: Restart
      systemd: {name: muster, state: restarted}
      when: not started.changed
    - name: Wait
      command: muster health --ready
      changed_when: false
      register: after
      until: after.rc == 0
      retries: 600
      delay: 1
      # Do not wait for a node that was not ready before: it may need the remaining hosts.
      when: before.rc == 0
