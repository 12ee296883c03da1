#!/bin/sh
# Makes a runner of hosted CI the only host of a cluster, and runs a job through an update of libc.
set -eux
[ "${RUNNER_ENVIRONMENT-}" = github-hosted ] || { echo 'this changes the machine, so it needs a runner that is discarded' >&2; exit 2; }
cd "$(mktemp -d)"

sudo apt-get update
sudo apt-get -y install openssh-server
# The image has MySQL, whose data MariaDB cannot take over.
sudo apt-get -y purge 'mysql-server*'
sudo rm -rf /var/lib/mysql
systemctl is-active ssh.service || sudo systemctl start ssh.socket

ssh-keygen -q -t ed25519 -N '' -f key
sudo useradd --create-home --shell /bin/bash ops
sudo install -D -o ops -m 600 key.pub /home/ops/.ssh/authorized_keys
echo 'ops ALL=(ALL) NOPASSWD: ALL' | sudo tee /etc/sudoers.d/ops
cat >ssh_config <<END
Host runner
  HostName $(hostname -I | cut -d ' ' -f 1)
  User ops
  IdentityFile $PWD/key
  UserKnownHostsFile $PWD/known_hosts
  StrictHostKeyChecking accept-new
END
export MUSTER_SSH_CONFIG="$PWD/ssh_config"

cat >cluster.yaml <<END
cluster: lab
vars: { users: [{ name: student, uid: 2001, ssh_authorized_keys: ["$(cat key.pub)"] }] }
groups:
  head: { recipe: [slurm/head, slurm/compute, monitoring/server, monitoring/node, baseline], hosts: [runner] }
END
muster doctor --hosts runner
muster up --yes
muster plan --detailed-exitcode

ssh -nF ssh_config student@runner "srun sh -c 'touch begun; until test -e end; do sleep 1; done'" &
job=$!
sudo timeout 120 sh -c 'until test -e /home/student/begun; do sleep 1; done'
sudo apt-get -y install --reinstall libc6
sudo touch /home/student/end
wait $job

muster status
muster down lab --yes
