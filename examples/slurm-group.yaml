# Slurm for a research group: docs/guides/slurm-production.md. `muster serve` creates and removes the nodes of `burst`.
cluster: lab
vars:
  production: true
  mpi: true
  modules: /opt/software/modules
  restrict_logins: true
  shared: [{ path: /home }, { path: /opt/software }, { path: /scratch, mode: "1777" }, { path: /srv/slurm }]
  state_folder: /srv/slurm
  users:
    - { name: student, uid: 2001, account: physics }
    - { name: tutor, uid: 2002, admin: true }
  accounts: [{ name: physics, share: 3, max_cpus: 16, max_time: 2-00:00:00 }]
  node_check: |
    #!/bin/sh
    test "$(df --output=pcent /tmp | tr -dc 0-9)" -lt 98 || { echo "/tmp is full"; exit 1; }
groups:
  storage: { recipe: slurm/storage, image: debian-12 }
  head: { recipe: [slurm/head, monitoring/server, monitoring/node], image: debian-12, needs: [storage] }
  backup: { recipe: slurm/backup, image: debian-12 }
  login: { recipe: slurm/login, image: debian-12 }
  compute: { recipe: slurm/compute, image: debian-12, count: 2 }
  burst: { recipe: slurm/compute, image: debian-12, size: { cpus: 1, memory: 1G }, count: 0..4, scale: { by: slurm, idle: 5m } }
