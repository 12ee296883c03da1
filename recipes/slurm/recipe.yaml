name: slurm
description: A Slurm cluster with accounting. The head schedules jobs, compute nodes run them, users submit them on login nodes.

systems:
  debian-12:
    values:
      common: [munge, slurm-client, iproute2]
      head: [slurmctld, slurmdbd, mariadb-server]
      backup: [slurmctld]
      compute: [slurmd]
      # Slurm loads PMIx by the name that only the package for developers has.
      mpi: [openmpi-bin, libpmix-dev]
      compilers: [libopenmpi-dev, g++, make]
      modules: [lmod]
      ldap: [sssd-ldap, libnss-sss, libpam-sss]
      pam: [libpam-slurm-adopt]
      nfs_client: [nfs-common]
      nfs_server: [nfs-kernel-server]
      sftp: [sshfs, bindfs]
      certificates: /etc/ssl/certs/ca-certificates.crt
      # Whether `sinfo` omits nodes that are off, unless it is told otherwise.
      hides_cloud_nodes: true
      user: slurm
      state: /var/lib/slurm/slurmctld
      spool: /var/lib/slurm/slurmd
      mariadb: /etc/mysql/mariadb.conf.d
      # Whether units have to be enabled, and told where their options are.
      plain_units: false
  debian-13: { values: { hides_cloud_nodes: false } }
  ubuntu-24.04: { tested: false, values: { hides_cloud_nodes: false } }
  rocky-9:
    tested: false
    values:
      common: [epel-release, munge, slurm, iproute]
      head: [slurm-slurmctld, slurm-slurmdbd, mariadb-server]
      backup: [slurm-slurmctld]
      compute: [slurm-slurmd]
      mpi: [openmpi, pmix-devel]
      compilers: [openmpi-devel, gcc-c++, make]
      modules: [Lmod]
      ldap: [sssd-ldap]
      pam: [slurm-pam_slurm]
      nfs_client: [nfs-utils]
      nfs_server: [nfs-utils]
      sftp: [fuse-sshfs, bindfs]
      certificates: /etc/pki/tls/certs/ca-bundle.crt
      # These packages create no account.
      user: root
      state: /var/spool/slurm/ctld
      spool: /var/spool/slurm/d
      mariadb: /etc/my.cnf.d
      plain_units: true
  redhat: { refused: it has the names of packages only for version 9 of Rocky Linux and its relatives }

vars:
  production:
    type: bool
    default: false
    help: "whether memory and GPUs are scheduled, jobs confined, priorities set by fair share, and nodes checked"
    irreversible: Slurm counts cores differently, and going back can abort jobs
  memory_per_cpu: { type: number, default: 0, min: 0, help: "MiB for each processor of a job that asks for no memory; by default what the smallest node has" }
  partition:
    type: text
    default: debug
    pattern: "[A-Za-z][A-Za-z0-9_-]*"
    help: the name of the partition with all compute nodes, used if `partitions` is empty
  partitions:
    type: list
    default: []
    help: "partitions by group, as in `[{name: short, groups: [compute], max_time: 1:00:00}]`; the first is the default one"
    items:
      type: mapping
      keys:
        name: { type: text, pattern: "[A-Za-z][A-Za-z0-9_-]*", help: the value for `--partition` }
        groups: { type: list, items: { type: group }, default: [], help: groups of compute nodes; all if empty }
        max_time: { type: text, default: infinite, help: "time limit for jobs: minutes, h:mm:ss or d-hh:mm:ss" }
        default: { type: bool, default: false, help: whether this is the default partition }
        options: { type: text, default: "", help: "further options of the partition, as in `PriorityTier=10 OverSubscribe=FORCE:2`" }
  users:
    type: list
    default: []
    help: "users who submit jobs, as in `[{name: student, uid: 2001}]`; created on every node and in the accounting"
    items:
      type: mapping
      keys:
        name: { type: text, pattern: "[a-z_][a-z0-9_.-]{0,30}", help: the login name }
        uid: { type: number, min: 1000, max: 4294967294, help: the user id on every node }
        account: { type: text, default: users, pattern: "[a-z0-9][a-z0-9_-]*", help: the Slurm account to charge }
        admin: { type: bool, default: false, help: whether the user is a Slurm administrator }
        shell: { type: text, default: "", help: "the login shell; without it, a new account gets /bin/bash, and that of an existing host keeps its own" }
        ssh_authorized_keys: { type: list, items: { type: text }, default: [], help: public keys for logging in over SSH }
  accounts:
    type: list
    default: []
    help: "shares, limits and members of accounts, as in `[{name: physics, share: 3, max_cpus: 64, group: physics}]`"
    items:
      type: mapping
      keys:
        name: { type: text, pattern: "[a-z0-9][a-z0-9_-]*", help: the Slurm account }
        share: { type: number, default: 1, min: 0, help: its weight for fair share }
        max_jobs: { type: number, default: -1, min: -1, help: how many of its jobs may run at once; -1 is any number }
        max_cpus: { type: number, default: -1, min: -1, help: how many processors they may use together }
        max_gpus: { type: number, default: -1, min: -1, help: how many GPUs they may use together }
        max_time: { type: text, default: "", pattern: "[0-9:-]*", help: "time limit of each job: minutes, h:mm:ss or d-hh:mm:ss" }
        group: { type: text, default: "", pattern: "[A-Za-z0-9_. @-]*", help: "a group, as of LDAP, whose members are its users" }
  ldap:
    type: mapping
    default: ~
    help: "an existing directory of users, as in `{uri: ldaps://ldap.example.org, base: 'dc=example,dc=org'}`"
    keys:
      uri: { type: text, pattern: "ldaps?://.+", help: "the server; separate several with commas" }
      base: { type: text, pattern: ".+", help: where users and groups are searched }
      schema: { type: text, default: rfc2307, choices: [rfc2307, rfc2307bis, ipa, ad], help: how groups list their members }
      start_tls: { type: bool, default: true, help: "whether `ldap://` is encrypted" }
      ca: { type: text, default: "", help: "the certificate of the server's CA, in PEM; by default those of the system" }
      bind_dn: { type: text, default: "", pattern: ".*", help: "the account for searches; its password is the file's secret `ldap_password`" }
  restrict_logins: { type: bool, default: false, help: whether users may log in to a compute node only while they have a job there }
  shared:
    type: list
    default: []
    help: "folders that all nodes share, as in `[{path: /home}, {path: /scratch, mode: '1777'}]`"
    items:
      type: mapping
      keys:
        path: { type: text, pattern: "(/[A-Za-z0-9_][A-Za-z0-9._-]*)+", help: where the nodes see it }
        from:
          type: text
          default: ""
          pattern: "(([A-Za-z0-9._-]+:|\\[[0-9a-fA-F:]+\\]:)?/[A-Za-z0-9._/-]*)?"
          help: "`SERVER:/PATH` for NFS, or a path that all nodes have mounted, as of a volume; by default `slurm/storage` or the head serves it"
        mode: { type: text, default: "0755", pattern: "[0-7]{3,4}", help: "its permissions, if it has to be created" }
        options: { type: text, default: "", pattern: "[A-Za-z0-9_=,.:-]*", help: options for mounting it with NFS }
  shared_protocol: { type: text, default: auto, choices: [auto, nfs, sftp], help: "how the cluster serves `shared`; auto is SFTP for sandbox nodes and containers" }
  shared_home: { type: bool, default: false, help: "whether sandbox nodes or containers get one /home from their provider; `shared` works everywhere" }
  mpi: { type: bool, default: false, help: "whether Open MPI and compilers are installed, and `srun` uses PMIx" }
  modules: { type: text, default: "", pattern: "(/[A-Za-z0-9._-]+)*", help: "the folder in which Lmod finds modules, as in /opt/software/modules" }
  elastic:
    type: list
    default: []
    help: "the nodes of groups that scale by Slurm, where `size` does not say enough, as in `[{group: gpu, cpus: 8, memory_mb: 32768, gpus: 1}]`"
    items:
      type: mapping
      keys:
        group: { type: group, help: the group }
        cpus: { type: number, default: 0, min: 0, help: the processors of each node }
        memory_mb: { type: number, default: 0, min: 0, help: its memory in MiB }
        gpus: { type: number, default: 0, min: 0, help: its GPUs of NVIDIA }
  start_timeout: { type: number, default: 1200, min: 10, max: 65533, help: seconds after which a job is requeued if its node has not started }
  state_folder:
    type: text
    default: ""
    pattern: "(/[A-Za-z0-9._-]+)*"
    help: "a path in a shared folder for the state of the jobs; `slurm/backup` needs one"
    irreversible: the state of the jobs moves to another folder
  node_check: { type: text, default: "", help: "script: every 10 s on compute nodes, as root; a node is drained while it fails, with its last line as the reason" }
  # Scripts that run before and after jobs and steps. Slurm determines where and as which user they run.
  prolog_slurmctld: { type: text, default: "", help: "script: at a job's start, on the head, as `slurm`" }
  prolog: { type: text, default: "", help: "script: before a job's first step, on its nodes, as root" }
  task_prolog: { type: text, default: "", help: "script: before each task, as the user; `export NAME=value` sets variables for the task" }
  srun_prolog: { type: text, default: "", help: "script: before a step, where `srun` runs, as the user" }
  srun_epilog: { type: text, default: "", help: "script: after a step, where `srun` runs, as the user" }
  task_epilog: { type: text, default: "", help: "script: after each task, as the user" }
  epilog: { type: text, default: "", help: "script: after a job, on its nodes, as root" }
  epilog_slurmctld: { type: text, default: "", help: "script: after a job, on the head, as `slurm`" }
  extra_conf: { type: text, default: "", help: lines to append to slurm.conf }

secrets:
  munge_key: { bytes: 128, as: base64, help: key for authentication between the cluster's daemons }

data:
  membership: { kind: disposable, paths: [/etc/slurm/slurm.conf, /var/lib/slurm/slurmd/conf-cache, /var/spool/slurmd, /var/spool/slurm/d] }
  directory: { kind: disposable, paths: "/etc/sssd/{{ 'sssd.conf' if vars.ldap else 'unused' }}" }
packages: "{{ system.common + (system.mpi if vars.mpi else []) + (system.modules if vars.modules else []) + (system.ldap if vars.ldap else [])
  + (system.sftp if vars.shared and (vars.shared_protocol == 'sftp' or vars.shared_protocol == 'auto' and provider in ['local', 'docker']) else [])
  + (system.nfs_client if vars.shared and provider not in ['local', 'docker'] else []) }}"
starts: "{{ ['munge'] + (['sssd'] if vars.ldap else []) }}"
shared_folders:
  /home: { when: shared_home }
without_login: [{ port: 111, what: "{{ 'the list of RPC services' if vars.shared and provider not in ['local', 'docker'] }}" }]
files:
  /etc/munge/munge.key: { template: munge.key.j2, mode: "0400", owner: "munge:munge" }
  /etc/slurm/srun_prolog: { template: scripts/srun_prolog.j2, mode: "0755", when: srun_prolog }
  /etc/slurm/srun_epilog: { template: scripts/srun_epilog.j2, mode: "0755", when: srun_epilog }
  /usr/local/sbin/slurm-check: { template: slurm-check.sh.j2, mode: "0755" }
  /etc/slurm/settings: { template: production/settings.j2, when: production, needed_by_data: true }
  /etc/systemd/system/slurm-upkeep.service: { source: production/upkeep.service, when: production }
  /usr/local/sbin/slurm-node: { source: production/slurm-node.sh, mode: "0755", when: production }
  /usr/local/sbin/slurm-logins: { source: access/slurm-logins.sh, mode: "0755", when: production }
  /etc/slurm/shares: { template: shares/settings.j2, when: shared }
  /etc/slurm/shares.key: { template: shares/key.j2, mode: "0600", when: shared }
  /etc/systemd/system/slurm-shares.service: { source: shares/slurm-shares.service, when: shared }
  /usr/local/sbin/slurm-shares: { source: shares/slurm-shares.sh, mode: "0755", when: shared }
  /etc/slurm/keys: { template: access/keys.j2, when: shared }
  /etc/ssh/sshd_config.d/61-slurm-keys.conf: { template: access/sshd-keys.conf.j2, when: shared }
  /etc/ssh/sshd_config.d/60-slurm-ldap.conf: { source: access/sshd-ldap.conf, when: ldap }
  /etc/sssd/sssd.conf: { template: access/sssd.conf.j2, mode: "0600", when: ldap, needed_by_data: false }
  /etc/slurm/ldap-ca.crt: { template: access/ldap-ca.crt.j2, when: ldap }
  /etc/systemd/system/sssd.service.d/slurm.conf: { source: access/sssd-condition.conf, when: ldap }
  /etc/systemd/system/slurm-ldap.path: { source: access/ldap.path, when: ldap }
  /etc/systemd/system/slurm-ldap.service: { source: access/ldap.service, when: ldap }
  /etc/profile.d/slurm-modules.sh: { template: modules.sh.j2, when: modules }
cloud_init:
  # With shared homes, the keys are in /etc/slurm/keys.
  users: "{{ vars.users | pick('name', 'uid', *(['shell=', 'default_shell=/bin/bash'] if provider == 'ssh' else ['shell=/bin/bash']),
    *([] if vars.shared | selectattr('path', 'eq', '/home') | list else ['ssh_authorized_keys'])) }}"
reload:
  - name: munge
    files: [/etc/munge/munge.key]
    command: systemctl restart munge{{ " && systemctl enable munge" if system.plain_units }}
  - name: slurm-ldap
    files: [/etc/sssd/sssd.conf, /etc/slurm/ldap-ca.crt, /etc/systemd/system/slurm-ldap.path]
    # sssd starts its responders itself, and their sockets would fail.
    command: >-
      systemctl disable --now sssd-nss.socket sssd-pam.socket sssd-pam-priv.socket sssd-ssh.socket 2>/dev/null; systemctl reset-failed 'sssd*';
      {{ "authselect select sssd && " if system.plain_units }}systemctl daemon-reload && systemctl enable --now slurm-ldap.path
      && systemctl enable sssd && systemctl restart sssd
  - name: slurm-sshd
    files: [/etc/ssh/sshd_config.d/60-slurm-ldap.conf, /etc/ssh/sshd_config.d/61-slurm-keys.conf]
    command: "! systemctl is-active --quiet sshd || systemctl reload sshd"
  - name: slurm-shares
    files: [/etc/slurm/shares, /etc/slurm/shares.key, /etc/systemd/system/slurm-shares.service, /usr/local/sbin/slurm-shares]
    command: slurm-shares start
  - name: slurm-upkeep
    files: [/etc/slurm/settings, /etc/systemd/system/slurm-upkeep.service, /usr/local/sbin/slurm-node, /usr/local/sbin/slurm-logins]
    command: slurm-node configure && systemctl daemon-reload && systemctl enable slurm-upkeep && systemctl restart slurm-upkeep

# The head hands its settings to all nodes at once, and jobs fail on a node that lacks what they name.
together:
  - production
  - restrict_logins
  - mpi
  - state_folder
  - shared
  - shared_protocol
  - prolog
  - epilog
  - task_prolog
  - task_epilog
  - srun_prolog
  - srun_epilog
  - /etc/munge/munge.key

roles:
  head:
    description: slurmctld, and slurmdbd on MariaDB
    check: { source: check-change.sh }
    data:
      jobs: { paths: [/var/lib/slurm/slurmctld, /var/spool/slurmctld, /var/spool/slurm/ctld] }
      accounting:
        # With the settings in mariadb.cnf, a power loss may undo the last second of any database.
        find: |
          for folder in $({ echo /var/lib/mysql; my_print_defaults --mysqld 2>/dev/null | sed -n 's/^--datadir=//p'; } | sort -u); do
            for path in "$folder"/*/; do
              case $(basename "$path") in '*' | mysql | performance_schema | sys | lost+found) ;; *) echo "the database ${path%/}" ;; esac
            done
            [ ! -e "$folder/grastate.dat" ] || echo "the membership of a Galera cluster"
          done
          mariadb -Nse "SELECT DISTINCT CONCAT('the account ', user) FROM mysql.user WHERE user = 'slurm'" 2>/dev/null || true
    secrets:
      database_password: { bytes: 24, as: text, help: password of slurmdbd for MariaDB }
    packages: "{{ system.head + (system.compilers if vars.mpi else [])
      + (system.nfs_server if vars.shared | rejectattr('from') | list and not role_nodes('storage')
      and (vars.shared_protocol == 'nfs' or vars.shared_protocol == 'auto' and provider not in ['local', 'docker']) else []) }}"
    starts: [mariadb, slurmdbd, slurmctld]
    ports: [6817, 6819]
    without_login:
      - port: 2049
        what: "{{ 'the shared folders, for the addresses of the nodes' if not role_nodes('storage') and vars.shared | rejectattr('from') | list
          and (vars.shared_protocol == 'nfs' or vars.shared_protocol == 'auto' and provider not in ['local', 'docker']) }}"
      - what: "{{ 'the exports and locks of NFS' if not role_nodes('storage') and vars.shared | rejectattr('from') | list
          and (vars.shared_protocol == 'nfs' or vars.shared_protocol == 'auto' and provider not in ['local', 'docker']) }}"
    files:
      /etc/slurm/slurm.conf: { template: slurm.conf.j2 }
      /etc/slurm/cgroup.conf: { template: cgroup.conf.j2 }
      /etc/slurm/gres.conf: { template: production/gres.conf.j2, when: production }
      /etc/slurm/limits: { template: production/limits.j2, when: production }
      /usr/local/sbin/slurm-limits: { source: production/slurm-limits.sh, mode: "0755", when: production }
      /usr/local/sbin/slurm-power: { source: production/slurm-power.sh, mode: "0755", when: production }
      /usr/local/sbin/slurm-await-nodes: { template: production/slurm-await-nodes.sh.j2, mode: "0755", when: production }
      /usr/local/sbin/slurm-state: { source: production/slurm-state.sh, mode: "0755", when: production, needed_by_data: true }
      /etc/slurm/slurmdbd.conf: { template: slurmdbd.conf.j2, mode: "0600", owner: "{{ system.user }}:{{ system.user }}" }
      /etc/slurm/accounting.sql: { template: accounting.sql.j2, mode: "0600" }
      /etc/slurm/accounts: { template: accounts.j2 }
      "{{ system.mariadb }}/70-slurm.cnf": { source: mariadb.cnf }
      /etc/slurm/prolog_slurmctld: { template: scripts/prolog_slurmctld.j2, mode: "0755", when: prolog_slurmctld }
      /etc/slurm/epilog_slurmctld: { template: scripts/epilog_slurmctld.j2, mode: "0755", when: epilog_slurmctld }
      /etc/systemd/system/slurmdbd.service.d/muster.conf: { source: units/slurmdbd.conf }
      /etc/systemd/system/slurmctld.service.d/muster.conf: { template: units/slurmctld.conf.j2 }
      # With slurm-state and its settings, it keeps the controller from starting without the jobs.
      /etc/systemd/system/slurmctld.service.d/state-folder.conf:
        { source: units/state-folder.conf, when: state_folder, needed_by_data: true }
      /usr/local/sbin/slurm-quickack: { source: slurm-quickack.sh, mode: "0755" }
      /usr/local/sbin/slurm-wait: { source: slurm-wait.sh, mode: "0755" }
      /usr/local/sbin/slurm-start: { template: slurm-start.sh.j2, mode: "0755" }
      /usr/local/sbin/slurm-accounts: { template: slurm-accounts.sh.j2, mode: "0755" }
      /usr/local/sbin/slurm-drain: { source: slurm-drain.sh, mode: "0755" }
      /usr/local/sbin/slurm-resume: { source: slurm-resume.sh, mode: "0755" }
    reload:
      - name: units
        files:
          - /etc/systemd/system/slurmdbd.service.d/muster.conf
          - /etc/systemd/system/slurmctld.service.d/muster.conf
        command: systemctl daemon-reload{{ " && systemctl enable mariadb slurmdbd slurmctld" if system.plain_units }}
      - name: database
        files: [/etc/slurm/accounting.sql]
        command: systemctl start mariadb && mariadb < /etc/slurm/accounting.sql
      - name: slurmdbd
        files: [/etc/slurm/slurmdbd.conf]
        command: slurm-start slurmdbd
      - name: accounts
        files: [/etc/slurm/accounts, /usr/local/sbin/slurm-accounts, /etc/slurm/limits]
        command: "{{ 'slurm-limits' if vars.production else 'slurm-accounts \"' ~ cluster ~ '\"' }}"
      # Slurm only adds nodes when its controller starts. Jobs keep running meanwhile.
      - name: slurmctld
        files: [/etc/slurm/slurm.conf, /etc/slurm/cgroup.conf, /etc/slurm/gres.conf]
        command: >-
          {% if vars.production or role_members("compute") or not role_nodes("compute") -%}
          slurm-start slurmctld
          {%- else -%}
          echo "slurmctld starts with the first compute node"
          {%- endif %}
    health:
      command: >-
        slurm-check munge mariadb slurmdbd
        {{- " slurmctld" if vars.production or role_members("compute") or not role_nodes("compute") }}
        {{- " && slurm-shares check" if vars.shared }}
      timeout: 60s

  backup:
    description: a second slurmctld, which takes over while the head is lost
    optional: true
    needs: [head]
    packages: "{{ system.backup }}"
    starts: [slurmctld]
    ports: [6817]
    files:
      /etc/slurm/slurm.conf: { template: slurm.conf.j2 }
      /etc/slurm/cgroup.conf: { template: cgroup.conf.j2 }
      /etc/slurm/gres.conf: { template: production/gres.conf.j2 }
      /etc/slurm/prolog_slurmctld: { template: scripts/prolog_slurmctld.j2, mode: "0755", when: prolog_slurmctld }
      /etc/slurm/epilog_slurmctld: { template: scripts/epilog_slurmctld.j2, mode: "0755", when: epilog_slurmctld }
      /etc/systemd/system/slurmctld.service.d/muster.conf: { template: units/slurmctld.conf.j2 }
      /usr/local/sbin/slurm-wait: { source: slurm-wait.sh, mode: "0755" }
      /usr/local/sbin/slurm-start: { template: slurm-start.sh.j2, mode: "0755" }
      /usr/local/sbin/slurm-power: { source: production/slurm-power.sh, mode: "0755" }
      /usr/local/sbin/slurm-await-nodes: { template: production/slurm-await-nodes.sh.j2, mode: "0755" }
      /usr/local/sbin/slurm-state: { source: production/slurm-state.sh, mode: "0755" }
    reload:
      - name: slurmctld
        files: [/etc/slurm/slurm.conf, /etc/slurm/cgroup.conf, /etc/slurm/gres.conf, /etc/systemd/system/slurmctld.service.d/muster.conf]
        # Stopped first, so that slurm-start leaves the head's partitions alone.
        command: systemctl daemon-reload && systemctl enable slurmctld && systemctl stop slurmctld && slurm-start slurmctld
    health:
      command: slurm-check munge slurmctld && slurm-shares check
      timeout: 60s

  storage:
    description: serves the shared folders instead of the head
    optional: true
    data:
      folders: { find: "true" }
    without_login:
      - port: 2049
        what: "{{ 'the shared folders, for the addresses of the nodes' if vars.shared | rejectattr('from') | list
          and (vars.shared_protocol == 'nfs' or vars.shared_protocol == 'auto' and provider not in ['local', 'docker']) }}"
      - what: "{{ 'the exports and locks of NFS' if vars.shared | rejectattr('from') | list
          and (vars.shared_protocol == 'nfs' or vars.shared_protocol == 'auto' and provider not in ['local', 'docker']) }}"
    packages: "{{ (system.nfs_server if vars.shared | rejectattr('from') | list and
      (vars.shared_protocol == 'nfs' or vars.shared_protocol == 'auto' and provider not in ['local', 'docker']) else []) }}"
    health:
      command: "{{ 'systemctl is-active slurm-shares' if vars.shared else fail('`slurm/storage` has nothing to serve; list folders under `shared`') }}"

  compute:
    description: slurmd, which gets its configuration from the head
    needs: [head]
    packages: "{{ system.compute + (system.pam if vars.restrict_logins else []) }}"
    starts: [slurmd]
    ports: [6818]
    files:
      /etc/default/slurmd: { template: slurmd.default.j2 }
      /etc/slurm/node_check: { template: scripts/node_check.j2, mode: "0755", when: node_check }
      /etc/slurm/prolog: { template: scripts/prolog.j2, mode: "0755", when: prolog }
      /etc/slurm/epilog: { template: scripts/epilog.j2, mode: "0755", when: epilog }
      /etc/slurm/task_prolog: { template: scripts/task_prolog.j2, mode: "0755", when: task_prolog }
      /etc/slurm/task_epilog: { template: scripts/task_epilog.j2, mode: "0755", when: task_epilog }
      /etc/systemd/system/slurmd.service.d/muster.conf: { template: units/slurmd.conf.j2 }
      /usr/local/sbin/slurm-wait: { source: slurm-wait.sh, mode: "0755" }
      /usr/local/sbin/slurm-start: { template: slurm-start.sh.j2, mode: "0755" }
    reload:
      - name: units
        files: [/etc/systemd/system/slurmd.service.d/muster.conf]
        command: systemctl daemon-reload{{ " && systemctl enable slurmd" if system.plain_units }}
      - { name: slurmd, files: [/etc/default/slurmd], command: slurm-start slurmd }
    hooks:
      drain: { on: head, command: "slurm-drain {{ node.name }}", timeout: 10m }
      resume: { on: head, command: "slurm-resume {{ node.name }}", timeout: 1m }
    health:
      command: slurm-check munge slurmd registered{{ " && slurm-shares check" if vars.shared }}
      timeout: 60s

  login:
    description: node where users log in and submit jobs
    needs: [head]
    packages: "{{ ['openssh-server'] + (system.compilers if vars.mpi else []) }}"
    ports: [22]
    files:
      /etc/slurm/slurm.conf: { template: slurm.conf.j2 }
    health:
      command: slurm-check munge controller{{ " && slurm-shares check" if vars.shared }}
      timeout: 60s

test:
  verify: { on: head-1, command: "cd /; srun hostname | grep compute-" }
  foreign_write: { on: head-1, command: "mariadb -e 'CREATE USER slurm@localhost IDENTIFIED BY \"earlier\"'" }
  foreign_verify: { on: head-1, command: "MYSQL_PWD=earlier mariadb -u slurm -e 'SELECT 1'" }
