#!/bin/bash
# A project with its own inventory and settings gets the same results over SSH and through the agents.
export LC_ALL=C.UTF-8 PATH=$PWD/bin:$PATH
echo '{ cluster: hosts, groups: { n: { image: debian-12, count: 2, cloud_init: { packages: [python3, rsync] } } } }' > hosts.yaml
env muster up hosts.yaml
ssh-keygen -qt ed25519 -N '' -f key
on 'hosts:*' "useradd -m -G sudo deploy; echo deploy:of-the-test | chpasswd; systemctl start ssh
    for home in /root /home/deploy; do mkdir -p \$home/.ssh; echo $(cat key.pub) > \$home/.ssh/authorized_keys; done"
# The nodes become plain hosts, which only their switch reaches.
switch=$(grep -o '"pid": *[0-9]*' "$XDG_STATE_HOME/muster/clusters/hosts/local/shepherd.json" | grep -om 1 '[0-9]*')
{
    for node in n-1 n-2; do printf 'Host %s\nHostName %s\n' $node "$(on hosts:$node 'hostname -I' | cut -d ' ' -f 1)"; done
    printf '%s\n' 'Host *' 'User root' "IdentityFile $PWD/key" "UserKnownHostsFile $PWD/known" 'StrictHostKeyChecking accept-new'
} > ssh.config
inside() { nsenter --net --target "$switch" "$@"; }
muster() { inside muster "$@"; }
for host in n-1 n-2; do
    inside ssh -F ssh.config $host "systemctl stop muster-agent; find /run/systemd /etc/systemd -name 'muster-*' -delete
        systemctl daemon-reload; rm -rf /var/lib/muster*"
done
echo "{ cluster: lab, ssh: { config: $PWD/ssh.config }, vars: { role: unused }, groups: { db: { hosts: [n-1, n-2] } } }" > cluster.yaml
muster up --yes

mkdir -p host_vars production/group_vars 'site/a folder'
echo page > 'site/a folder/index'
printf '%s\n' '[db]' 'zeta role=primary' '[backup]' zeta 'alpha ansible_host=n-1' '[all:vars]' role=replica > production/hosts
printf '%s\n' 'ansible_host: "n-{{ number }}"' 'number: 2' > host_vars/zeta.yml
echo 'ansible_become_password: of-the-test' > production/group_vars/all.yml
printf '%s\n' '[defaults]' inventory=production/hosts remote_user=deploy '[ssh_connection]' "ssh_args=-F $PWD/ssh.config" > ansible.cfg
cat > site.yml <<'END'
- hosts: backup
  gather_facts: false
  tasks:
    - ansible.posix.synchronize: { src: site/, dest: copy, use_ssh_args: true }
    - ansible.posix.synchronize: { mode: pull, delay_updates: false, src: /etc/hostname, dest: "pulled-{{ inventory_hostname }}", use_ssh_args: true }
    - ansible.posix.synchronize: { mode: pull, delay_updates: false, src: /usr/bin/perl, dest: "pulled-large-{{ inventory_hostname }}", use_ssh_args: true }
    - { shell: "id -un; pwd; stat -c %U copy/*/index; rm -r copy", register: plain }
    - { command: id -un, become: true, register: raised }
    - { shell: "hostname; id -un", delegate_to: n-1, register: delegated }
    - { command: "true", loop: [1, 2] }
    - debug:
        msg: >-
          got {{ inventory_hostname }} {{ role }} {{ groups.db }} {{ groups.all }} {{ inventory_dir | basename }} {{ plain.stdout_lines }}
          {{ raised.stdout }} {{ delegated.stdout_lines }} {{ lookup('file', 'pulled-' ~ inventory_hostname) }}
END
results() { "$@" </dev/null 2>&1 | tee -a /dev/stderr | grep -o '"got .*' | sort; rm pulled-*; }

results inside ansible-playbook site.yml > over-ssh
expect 'got zeta primary .*deploy.* root .* n-2' cat over-ssh
on '*' 'rm /home/deploy/.ssh/authorized_keys'
results muster play '*' site.yml | diff over-ssh -
# shellcheck source=/dev/null
(. ./mitogen; results muster play '*' site.yml) | diff over-ssh -
results muster play db-2 site.yml -- -i production/hosts | diff <(grep 'got zeta' over-ssh) -
refused '"db-1".*password for sudo is incorrect' inside bash -o pipefail -c \
    'muster play db-1 site.yml --json -- -e ansible_become_password=wrong | tr -d "\n"'
# The names of the nodes work as they do without an inventory.
echo '{ colour: red, number: 9, role: spare }' > host_vars/db-2.yml
cat > names.yml <<'END'
- hosts: db-2
  gather_facts: false
  tasks:
    - meta: refresh_inventory
    - { command: hostname, delegate_to: db-1, register: delegated }
    - { set_fact: { seen: "yes" }, delegate_to: db-1, delegate_facts: true }
    - add_host: { name: db-1, groups: chosen }
    - debug:
        msg: >-
          got {{ colour }} {{ number }} {{ role }} {{ delegated.stdout }} {{ hostvars['db-1'].role }} {{ hostvars.alpha.seen }}
          {{ groups.chosen | join }} {{ groups.all | join }}.
END
expect 'got red 2 primary n-1 replica yes alpha zetaalpha[.]' muster play db-2 names.yml
printf '%s\n' 'db-1 ansible_host=elsewhere' > other-hosts
expect 'db-1 is another host of your inventory' muster play db-2 names.yml -- -i production/hosts -i other-hosts --list-hosts
sed -i '1i localhost ansible_connection=local' production/hosts
echo '[{ hosts: all, gather_facts: false, tasks: [debug: { msg: "played {{ ansible_play_hosts | join }}." }] }]' > all.yml
expect 'played zeta[.]' muster play db-2 all.yml
muster down lab --yes
env muster down hosts --yes
