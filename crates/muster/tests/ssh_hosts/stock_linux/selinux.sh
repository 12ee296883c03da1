#!/bin/bash
# Configures, edits and restores the host `vm`. All files must have the labels of the policy, or the one set by hand.

at_host() { ssh -F ssh_config vm sudo sh -e <<<"$1"; }
as_student() { ssh -nF ssh_config student@vm "$1"; }
unusual_labels() { at_host 'restorecon -Rnv /etc /home /srv | sort'; }
check_labels() { diff labels <(unusual_labels) >&2; }
# The link is made again, so only the type of its label stays.
originals() { at_host 'cd /etc; cat motd hosts; stat -c %C motd hosts; readlink localtime'; }

at_host 'restorecon -R /etc /home /srv; chcon -t usr_t /etc/motd; setenforce 1'
unusual_labels >labels
expect /etc/motd cat labels
originals >before

cat >cluster.yaml <<END
cluster: lab
ssh: { config: $PWD/ssh_config }
failover: { lease: 30s }
groups:
  web:
    hosts: [vm]
    files:
      /etc/motd: first
      /etc/cron.d/lab: "# first\n"
      /etc/exports: "# first\n"
      /srv/www/index.html: first
    cloud_init:
      timezone: Europe/Oslo
      users: [{ name: student, sudo: "ALL=(ALL) NOPASSWD: ALL", ssh_authorized_keys: ["$(cat key.pub)"] }]
services:
  clock: { command: sleep 9999, nodes: "@web" }
END
muster up --yes
check_labels
expect '^root$' as_student 'touch note && sudo id -un'
at_host 'pgrep -fx "sleep 9999"'

sed -i 's/first/second/; s/Oslo/Rome/; /exports/d' cluster.yaml
muster up --yes
expect second on web-1 'test ! -e /etc/exports; cat /etc/motd'
check_labels

muster rollback --yes
expect first on web-1 'cat /etc/exports'
check_labels

muster down --yes
diff before <(originals) >&2
check_labels
refused denied as_student true
expect Enforcing at_host getenforce
