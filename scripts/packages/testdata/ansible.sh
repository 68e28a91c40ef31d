# Checks that the Ansible example creates a two-node cluster, and that a second run changes nothing.
prepare() { :; }
machines="1 2"
. /machines.sh

cat >/usr/local/bin/ssh <<'END'
#!/bin/bash
# Stub for ssh. Usage: ssh OPTION... 10.0.0.N COMMAND
while [[ $1 == -* ]]; do [[ $1 != -o ]] || shift; shift; done
on "${1##*.}" sh -c "$2"
END
chmod +x /usr/local/bin/ssh
cat >/inventory <<'END'
[muster]
10.0.0.[1:2] ansible_user=root ansible_ssh_transfer_method=piped ansible_python_interpreter=/usr/bin/python3
END
export ANSIBLE_SSH_EXECUTABLE=/usr/local/bin/ssh ANSIBLE_PIPELINING=1
cd /
ansible-playbook -i inventory ansible.yml
until on 2 muster cluster status -o json | tr -d ' \n' | grep '"name":"m1".*"name":"m2"'; do sleep 0.5; done
ansible-playbook -i inventory ansible.yml | tee said
test "$(grep -c 'changed=0 .*failed=0' said)" = 2
