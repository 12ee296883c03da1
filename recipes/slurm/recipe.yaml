name: slurm
description: A Slurm cluster with accounting. The head schedules jobs, compute nodes run them, users submit them on login nodes.

systems:
  debian-12:
    values:
      # The release of Slurm in its packages.
      slurm: "22.05"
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
      sessions: [libpam-systemd]
      nfs_client: [nfs-common]
      nfs_server: [nfs-kernel-server]
      sftp: [sshfs, bindfs]
      certificates: /etc/ssl/certs/ca-certificates.crt
      user: slurm
      state: /var/lib/slurm/slurmctld
      spool: /var/lib/slurm/slurmd
      mariadb: /etc/mysql/mariadb.conf.d
      # Whether units have to be enabled, and told where their options are.
      plain_units: false
      # Whether the packages come from EPEL: they install a slurm.conf, and need the repository CRB.
      from_epel: false
  debian-13: { values: { slurm: "24.11" } }
  ubuntu-22.04: { refused: "its Slurm 21.08 lacks cgroup v2 and settings that the recipe needs, so upgrade the host to Ubuntu 24.04" }
  ubuntu-24.04: { tested: false, values: { slurm: "23.11" } }
  ubuntu-26.04: { tested: false, values: { slurm: "25.11" } }
  rocky-9:
    tested: false
    values: &epel
      common: [epel-release, munge, slurm, iproute]
      head: [slurm-slurmctld, slurm-slurmdbd, mariadb-server]
      backup: [slurm-slurmctld]
      compute: [slurm-slurmd]
      mpi: [openmpi, pmix-devel]
      compilers: [openmpi-devel, gcc-c++, make]
      modules: [Lmod]
      ldap: [sssd-ldap]
      pam: [slurm-pam_slurm]
      sessions: [systemd-pam]
      nfs_client: [nfs-utils]
      nfs_server: [nfs-utils]
      sftp: [fuse-sshfs, bindfs, policycoreutils-python-utils]
      certificates: /etc/pki/tls/certs/ca-bundle.crt
      # These packages create no account.
      user: root
      state: /var/spool/slurm/ctld
      spool: /var/spool/slurm/d
      mariadb: /etc/my.cnf.d
      plain_units: true
      from_epel: true
  rocky-10: { tested: false, values: { <<: *epel, slurm: "26.05" } }
  redhat: { refused: it has the names of packages only for versions 9 and 10 of Rocky Linux and its relatives }

vars:
  production:
    type: bool
    default: true
    help: "whether memory and GPUs are scheduled, jobs confined, and priorities set by fair share"
    irreversible: Slurm counts cores differently, and going back can abort jobs
  homes:
    type: text
    default: shared
    choices: [local, shared]
    help: "`shared` adds /home to the shared folders, unless the hosts get it from a server already"
  node_names:
    type: text
    default: hosts
    choices: [cluster, hosts]
    help: "with `hosts`, hosts that join keep their own names in Slurm, and jobs can resolve all names"
  existing_cluster:
    type: text
    default: ""
    pattern: "([a-z0-9][a-z0-9_-]{0,39})?"
    help: "the `ClusterName` of a Slurm that the head has already; the cluster keeps that name, the accounting and the job numbers"
  own_packages:
    type: mapping
    default: ~
    help: "the Slurm that the hosts get from one of your `repositories`, as in `{release: '24.11', names: slurm-smd}`"
    irreversible: a newer Slurm converts the accounting and the state of the jobs
    keys:
      release: { type: text, pattern: "22\\.05|23\\.(02|11)|(2[4-9]|3[0-9])\\.(05|11)", help: its release }
      names:
        type: text
        default: system
        choices: [system, slurm-smd]
        help: "whether the packages are named as those of the system, or as SchedMD's sources name them for Debian"
  gpus:
    type: list
    default: []
    help: "types and shards of GPUs, as in `[{group: gpu, type: a100, shards: 4}]`; the first entry that fits a GPU applies"
    items:
      type: mapping
      keys:
        group: { type: group, help: the group of compute nodes }
        type: { type: text, default: "", pattern: "([a-z][a-z0-9_.-]*)?", help: "the name for `--gres=gpu:TYPE:1`" }
        shards: { type: number, default: 0, min: 0, max: 1000, help: "how many jobs with `--gres=shard:1` can share each GPU" }
        devices: { type: list, items: { type: text }, default: [], help: "the GPUs, as in `[/dev/nvidia0]`; all if empty" }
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
        max_time: { type: text, default: infinite, pattern: "(?i:infinite|unlimited)|[0-9:-]+", help: "time limit for jobs: minutes, h:mm:ss or d-hh:mm:ss" }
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
        gid: { type: number, default: 0, min: 0, max: 4294967294, help: "the id of the user's primary group; by default one that is free on all nodes" }
        groups: { type: list, items: { type: text, pattern: "[a-z_][a-z0-9_.-]{0,30}" }, default: [], help: further Unix groups }
        max_jobs: { type: number, default: -1, min: -1, help: how many of the user's jobs may run at once; -1 is any number }
        max_cpus: { type: number, default: -1, min: -1, help: how many processors they may use together }
        max_gpus: { type: number, default: -1, min: -1, help: how many GPUs they may use together }
        max_time: { type: text, default: "", pattern: "[0-9:-]*", help: "time limit of each job: minutes, h:mm:ss or d-hh:mm:ss" }
        account: { type: text, default: users, pattern: "[a-z0-9][a-z0-9_-]*", help: the Slurm account to charge }
        admin: { type: bool, default: false, help: whether the user is a Slurm administrator }
        shell: { type: text, default: "", help: "the login shell; without it, a new account gets /bin/bash, and that of an existing host keeps its own" }
        ssh_authorized_keys: { type: list, items: { type: text }, default: [], help: public keys for logging in over SSH }
        quota: { type: text, default: "", pattern: "([1-9][0-9]{0,5}[MGT]|none)?", help: "replaces `home_quota` for this user, as in 1T, or `none`" }
        mail: { type: text, default: "", pattern: "([A-Za-z0-9_][A-Za-z0-9_.+=%'-]*@[A-Za-z0-9][A-Za-z0-9.-]*)?", help: where mail about the user's jobs goes }
  unix_groups:
    type: list
    default: []
    help: "ids for the `groups` of users, as in `[{name: lab, gid: 3000}]`; by default ones that are free on all nodes"
    items:
      type: mapping
      keys:
        name: { type: text, pattern: "[a-z_][a-z0-9_.-]{0,30}", help: the group }
        gid: { type: number, min: 1000, max: 4294967294, help: its id on every node }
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
  mail:
    type: mapping
    default: ~
    help: "how mail about jobs is sent, as in `{relay: smtp.example.org, from: lab@example.org}`"
    keys:
      relay:
        type: text
        pattern: "(smtps?://)?([A-Za-z0-9][A-Za-z0-9.-]*|\\[[0-9a-fA-F:]+\\])(:[1-9][0-9]{0,4})?"
        help: "the server, as `HOST`, `HOST:PORT`, or `smtps://HOST` for TLS on port 465"
      from: { type: text, pattern: "[A-Za-z0-9_][A-Za-z0-9_.+=%'-]*@[A-Za-z0-9][A-Za-z0-9.-]*", help: the address of the sender }
      user: { type: text, default: "", pattern: "[ -~]*", help: "the account at the relay; its password is the file's secret `mail_password`" }
      ca: { type: text, default: "", help: "the certificate of the relay's CA, in PEM; by default those of the system" }
      domain: { type: text, default: "", pattern: "[A-Za-z0-9.-]*", help: "mail for a user without `mail` goes to NAME@DOMAIN" }
  restrict_logins: { type: bool, default: false, help: whether users may log in to a compute node only while they have a job there }
  login_limits:
    type: mapping
    default: ~
    help: "what all log-ins of a user may use on the head or a login node, as in `{cpus: 4, memory: 8G}`; administrators have no limits"
    keys:
      cpus: { type: number, default: 0, min: 0, max: 10000, help: processors; 0 is any number }
      memory: { type: text, default: "", pattern: "([1-9][0-9]{2,5}M|[1-9][0-9]{0,5}[GT])?", help: "memory, at least 100M" }
  hide_gpus: { type: bool, default: false, help: "whether users can use the GPUs of compute nodes only in jobs, and not in log-ins" }
  home_quota: { type: text, default: "", pattern: "([1-9][0-9]{0,5}[MGT])?", help: "how much each user may store on the disk of the homes, as in 200G" }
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
        clean_after: { type: text, default: "", pattern: "([1-9][0-9]{0,3}(d|h|min))?", help: "files that are unused for this time are deleted, as in 30d" }
  shared_protocol: { type: text, default: auto, choices: [auto, nfs, sftp], help: "how the cluster serves `shared`; auto is NFS, or SFTP if the server cannot run that" }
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
  job_tmp:
    type: text
    default: ""
    pattern: "(/[A-Za-z0-9_][A-Za-z0-9._-]*)*"
    help: "a local folder of the compute nodes, as in /var/tmp; each job gets a `TMPDIR` in it that is deleted at its end"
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

let:
  # For features that every node has. The files outside of features tell that a node has had the recipe.
  always: true
  # The node's name in Slurm.
  name: "{{ surveyed('name') or node.name }}"
  roles: "{{ group.recipes | select('startingwith', 'slurm/') | map('replace', 'slurm/', '') | list }}"
  cluster_name: "{{ vars.existing_cluster or cluster }}"
  release: "{{ vars.own_packages.release if vars.own_packages else system.slurm }}"
  has_smd_names: "{{ vars.own_packages and vars.own_packages.names == 'slurm-smd' and not system.from_epel }}"
  smd_packages:
    common: [munge, slurm-smd-client, iproute2]
    head: [slurm-smd-slurmctld, slurm-smd-slurmdbd, mariadb-server]
    backup: [slurm-smd-slurmctld]
    compute: [slurm-smd-slurmd]
    pam: [slurm-smd-libpam-slurm-adopt]
  packages: "{{ let.smd_packages if let.has_smd_names else system }}"
  client_package: "{{ 'slurm' if system.from_epel else 'slurm-smd-client' if let.has_smd_names else 'slurm-client' }}"
  # All daemons have to agree on the account of the head's controller.
  slurm_user: "{{ surveyed('slurm_user') or system.user }}"
  # A controller that starts before the first compute node has to restart for it, which takes seconds.
  needs_controller_first:
    "{{ vars.existing_cluster != '' or role_nodes('backup') | length > 0
    or groups | items | map('last') | selectattr('scale.by', 'eq', 'slurm') | list | length > 0 }}"
  starts_controller: "{{ 'head' in let.roles and (let.needs_controller_first or role_members('compute') | length > 0 or not role_nodes('compute')) }}"

  lists_homes: "{{ vars.shared | selectattr('path', 'eq', '/home') | list | length > 0 }}"
  wants_homes: "{{ vars.homes == 'shared' and not vars.shared_home and not let.lists_homes }}"
  # Containers cannot mount, unless they are given FUSE.
  adds_homes: "{{ let.wants_homes and provider != 'docker' }}"
  shares_homes: "{{ let.lists_homes or let.adds_homes }}"
  has_folders: "{{ let.adds_homes or vars.shared | length > 0 }}"
  # The source `host` stands for a /home that the hosts mount themselves.
  home_folder: "{{ {'path': '/home', 'from': 'host' if surveyed('homes') == 'host' else '', 'mode': '0755', 'options': ''} }}"
  folders: "{{ ([let.home_folder] if let.adds_homes else []) + vars.shared }}"
  own_folders: "{{ let.folders | rejectattr('from') | map(attribute='path') | list }}"
  has_kernel: "{{ provider not in ['local', 'docker'] }}"
  protocol: "{{ vars.shared_protocol if vars.shared_protocol != 'auto' else surveyed('protocol') or ('nfs' if let.has_kernel else 'sftp') }}"
  is_server: "{{ 'storage' in let.roles or 'head' in let.roles and not role_nodes('storage') }}"
  serves_nfs: "{{ let.is_server and let.own_folders | length > 0 and let.protocol == 'nfs' }}"
  # Plans list the ports before the survey has chosen the protocol.
  if_nfs: "{{ ', if it can serve NFS' if vars.shared_protocol == 'auto' }}"
  has_quotas: "{{ vars.home_quota != '' or vars.users | selectattr('quota') | rejectattr('quota', 'eq', 'none') | list | length > 0 }}"
  limits_logins: "{{ vars.login_limits or vars.hide_gpus }}"
  cleaned_folders: "{{ vars.shared | selectattr('clean_after') | list }}"
  check_folders: "{{ ' && slurm-shares check' if let.has_folders else '' }}"

  further_groups: "{{ (vars.users | map(attribute='groups') | map('join', ' ') | join(' ')).split() | unique | list }}"
  shell: "{{ ['shell=', 'default_shell=/bin/bash'] if provider == 'ssh' else ['shell=/bin/bash'] }}"
  account_keys: "{{ ['name', 'uid', 'expire_on_removal=true'] + let.shell + ([] if let.shares_homes else ['ssh_authorized_keys']) }}"
  # With shared homes, the account slurm-keys holds the keys of all users.
  held_keys: |
    {% for user in vars.users | selectattr('ssh_authorized_keys') if let.shares_homes %}
    {% for key in user.ssh_authorized_keys %}
    {{ key | trim }} for:{{ user.name }}
    {% endfor %}
    {% endfor %}
  key_holder: { name: slurm-keys, system: true, shell: /usr/sbin/nologin, homedir: /var/lib/slurm-keys, expiredate: "1970-01-02" }
  # As Debian's packages create it, for a node of another system or with other packages.
  controller_account: { name: slurm, system: true, shell: /usr/sbin/nologin, uid: 64030 }

  # It runs before the recipe's files replace the former settings. slurm-takeover does the rest.
  save_former_settings: >-
    test -e /etc/slurm/settings || grep -qs '^# Written by Muster' /etc/slurm/slurm.conf ||
    { mkdir -p /var/backups && saved=$(mktemp -d /var/backups/slurm-takeover-XXXXXX) &&
    { test ! -e /etc/slurm || cp -RLp /etc/slurm/. "$saved/etc"; } && sync -f "$saved" && ln -sfT "$saved" /var/lib/slurm-takeover; }

  # The nodes of slurm.conf and gres.conf, as JSON. Those that are created on demand have the size that the file gives them.
  compute_nodes: |
    {% macro describe(of, devices) %}
      [{% for device in devices %}
        {% for kind in vars.gpus if kind.group == of and device in (kind.devices or devices) %}
          {{ dict(kind, device=device) | to_json if loop.first }}
        {% else %}
          {{ {'device': device, 'type': '', 'shards': 0} | to_json }}
        {% endfor %}{{ ',' if not loop.last }}
      {% endfor %}]
    {% endmacro %}
    {% set all = namespace(nodes=[]) %}
    {% if let.roles != ['compute'] %}
      {% set on_demand = groups | items | map('last') | selectattr('scale.by', 'eq', 'slurm') | rejectattr('scale.has_hosts') | list %}
      {% for member in role_members('compute') if member.group not in on_demand | map(attribute='name') %}
        {% set facts = member.facts %}
        {% set all.nodes = all.nodes + [{
          'name': surveyed('name', member) or member.name, 'member': member.name, 'group': member.group,
          'place': 'NodeAddr=' ~ member.address, 'state': 'UNKNOWN', 'cpus': facts.cpus, 'memory': facts.memory_mb,
          'sockets': facts.sockets, 'threads': facts.threads_per_core, 'gpus': describe(member.group, facts.gpus) | from_json,
        }] %}
      {% endfor %}
      {% for of in on_demand %}
        {% set given = (vars.elastic | selectattr('group', 'eq', of.name) | list or [{'cpus': 0, 'memory_mb': 0, 'gpus': 0}])[0] %}
        {% set devices %}{% for number in range(given.gpus) %} /dev/nvidia{{ number }}{% endfor %}{% endset %}
        {% set gpus = describe(of.name, devices.split()) | from_json %}
        {% for index in (range(1, of.scale.max + 1) | list + of.nodes | map(attribute='index') | list) | unique %}
          {% set all.nodes = all.nodes + [{
            'name': of.node_prefix ~ '-' ~ index, 'member': of.node_prefix ~ '-' ~ index, 'group': of.name,
            'place': 'Weight=10', 'state': 'CLOUD', 'sockets': 0, 'gpus': gpus,
            'cpus': given.cpus or of.scale.cpus | int or 1, 'memory': given.memory_mb or of.scale.memory_mb or 1024,
          }] %}
        {% endfor %}
      {% endfor %}
    {% endif %}
    {{ all.nodes | to_json }}

survey: { ask: plan/ask.sh, decide: plan/decide.j2 }
check: { source: plan/check.sh, timeout: 2m }

# The head hands its settings to all nodes at once, and jobs fail on a node that lacks what they name.
files_first: true
together:
  - production
  - users
  - gpus
  - restrict_logins
  - mpi
  - state_folder
  - homes
  - shared
  - shared_protocol
  - job_tmp
  - prolog
  - epilog
  - task_prolog
  - task_epilog
  - srun_prolog
  - srun_epilog
  - /etc/munge/munge.key

secrets:
  munge_key: { bytes: 128, as: base64, help: key for authentication between the cluster's daemons }

data:
  membership: { kind: disposable, paths: [/etc/slurm/slurm.conf, /var/lib/slurm/slurmd/conf-cache, /var/spool/slurmd, /var/spool/slurm/d] }
  directory: { kind: disposable, paths: "/etc/sssd/{{ 'sssd.conf' if vars.ldap else 'unused' }}" }
packages: "{{ let.packages.common }}"
starts: [munge]
shared_folders:
  /home: { when: shared_home }
files:
  /etc/munge/munge.key: { template: conf/munge.key.j2, mode: "0400", owner: "munge:munge" }
  /etc/slurm/srun_prolog: { template: scripts/srun_prolog.j2, mode: "0755", when: srun_prolog }
  /etc/slurm/srun_epilog: { template: scripts/srun_epilog.j2, mode: "0755", when: srun_epilog }
  /usr/local/sbin/slurm-check: { template: bin/slurm-check.sh, mode: "0755" }
cloud_init:
  # Entries for the same user are merged. Keys without a value are left out, so that a group's own `cloud_init` can set them.
  users: "{{ vars.users | pick(*let.account_keys) + vars.users | selectattr('groups') | pick('name', 'groups')
    + ((surveyed('group_ids') or '[]') | from_json + (surveyed('primary_groups') or '[]') | from_json)
      | selectattr('name', 'in', vars.users | map(attribute='name') | list) | list
    + ([dict(let.key_holder, ssh_authorized_keys=let.held_keys.splitlines())] if let.held_keys else [])
    + ([let.controller_account] if let.slurm_user == 'slurm' and (system.user != 'slurm' or let.has_smd_names) else []) }}"
  bootcmd:
    "{{ [\"if dnf -q repolist --disabled | grep -q '^crb '; then dnf -y install dnf-plugins-core && dnf config-manager --set-enabled crb; fi\"]
    if system.from_epel else [] }}"
reload:
  - name: munge
    files: [/etc/munge/munge.key]
    command: systemctl restart munge{{ " && systemctl enable munge" if system.plain_units }}
hooks:
  update: { command: "! command -v slurm-check-update > /dev/null || slurm-check-update", timeout: 5m }

features:
  library:
    when: always
    files:
      /etc/slurm/settings: { template: conf/settings.j2 }
      /etc/slurm/people: { template: conf/people.j2 }
      /etc/needrestart/conf.d/muster-slurm.conf: { source: conf/needrestart.conf }
      /usr/local/lib/slurm/host.sh: { source: built-in/host.sh }
      /usr/local/lib/slurm/read.sh: { source: lib/read.sh }
      /usr/local/lib/slurm/check-node.sh: { source: lib/check-node.sh }
      /usr/local/lib/slurm/limits.sh: { source: limits/limits.sh }
      /usr/local/lib/slurm/check-limits.sh: { source: limits/check-limits.sh }
      /usr/local/lib/slurm/srun_prolog: { source: scripts/run.sh, mode: "0755" }
      /usr/local/lib/slurm/srun_epilog: { source: scripts/run.sh, mode: "0755" }
      /usr/local/bin/slurm-efficiency: { source: bin/slurm-efficiency.sh, mode: "0755" }
      /usr/local/sbin/slurm-check-update: { source: bin/slurm-check-update.sh, mode: "0755" }

  mpi: { when: mpi, packages: "{{ system.mpi }}" }

  modules:
    when: modules
    packages: "{{ system.modules }}"
    files: { /etc/profile.d/slurm-modules.sh: { template: conf/modules.sh } }

  ldap:
    when: ldap
    packages: "{{ system.ldap }}"
    starts: [sssd]
    files:
      /etc/ssh/sshd_config.d/60-slurm-ldap.conf: { source: access/sshd-ldap.conf }
      /etc/sssd/sssd.conf: { template: access/sssd.conf.j2, mode: "0600", needed_by_data: false }
      /etc/slurm/ldap-ca.crt: { template: access/ldap-ca.crt.j2 }
      /etc/systemd/system/sssd.service.d/slurm.conf: { source: access/sssd-condition.conf }
      /etc/systemd/system/slurm-ldap.path: { source: access/ldap.path }
      /etc/systemd/system/slurm-ldap.service: { source: access/ldap.service }
    reload:
      - name: slurm-ldap
        files: [/etc/sssd/sssd.conf, /etc/slurm/ldap-ca.crt]
        # sssd starts its responders itself, and their sockets would fail.
        command: >-
          systemctl disable --now sssd-nss.socket sssd-pam.socket sssd-pam-priv.socket sssd-ssh.socket 2>/dev/null; systemctl reset-failed 'sssd*';
          {{ "authselect select sssd && " if system.plain_units }}systemctl daemon-reload && systemctl enable sssd && systemctl restart sssd
    units:
      slurm-ldap.path:

  sshd:
    when: always
    reload:
      - name: slurm-sshd
        files: [/etc/ssh/sshd_config.d/60-slurm-ldap.conf, /etc/ssh/sshd_config.d/61-slurm-keys.conf]
        # The agent reloads sshd itself when these files leave with the recipe.
        command: "[ ! -e /usr/local/lib/slurm/host.sh ] || { . /usr/local/lib/slurm/host.sh && sshd_apply reload; }"

  shares:
    when: has_folders
    packages:
      "{{ (system.sftp if let.protocol == 'sftp' else []) + (system.nfs_client if let.has_kernel else [])
      + (system.nfs_server if let.serves_nfs else []) + (['openssh-server'] if let.is_server and provider == 'docker' else []) }}"
    without_login:
      - { port: 111, what: "{{ 'the list of RPC services' if let.has_kernel }}" }
      - { port: 2049, what: "{{ 'the shared folders, for the addresses of the nodes' ~ let.if_nfs if let.serves_nfs }}" }
      - { what: "{{ 'the exports and locks of NFS' ~ let.if_nfs if let.serves_nfs }}" }
    files:
      /usr/local/lib/slurm/share.sh: { source: built-in/nfs/share.sh }
      /usr/local/lib/slurm/place.sh: { source: built-in/nfs/place.sh }
      /usr/local/lib/slurm/homes.sh: { source: lib/homes.sh }
      /usr/local/sbin/slurm-shares: { source: bin/slurm-shares.sh, mode: "0755" }
      /etc/slurm/shares: { template: conf/shares.j2 }
      /etc/slurm/shares.key: { template: conf/shares.key.j2, mode: "0600", needed_by_data: false }
      /etc/systemd/system/slurm-shares.service: { source: units/slurm-shares.service }
      /etc/ssh/sshd_config.d/61-slurm-keys.conf: { template: access/sshd-keys.conf.j2 }
      /usr/local/lib/systemd/system/nfs-mountd.service.d/10-muster-restart.conf:
        { each: "{{ ['once'] if let.serves_nfs else [] }}", source: built-in/nfs/restart.conf }
    reload:
      - name: slurm-shares
        files: [/etc/slurm/shares, /etc/slurm/shares.key, /etc/systemd/system/slurm-shares.service, /usr/local/sbin/slurm-shares]
        command: slurm-shares start
      - { name: slurm-crashes, files: [/usr/local/lib/systemd/system/nfs-mountd.service.d/10-muster-restart.conf], command: systemctl daemon-reload }

  upkeep:
    when: always
    files:
      /etc/systemd/system/slurm-upkeep.service: { source: units/upkeep.service }
      /usr/local/sbin/slurm-node: { source: bin/slurm-node.sh, mode: "0755" }
      /usr/local/sbin/slurm-logins: { source: bin/slurm-logins.sh, mode: "0755" }
      /usr/local/sbin/slurm-login-limits: { source: limits/slurm-login-limits.sh, mode: "0755" }
      /usr/local/sbin/slurm-quotas: { source: limits/slurm-quotas.sh, mode: "0755" }
      /usr/local/sbin/slurm-lost-jobs: { source: bin/slurm-lost-jobs.sh, mode: "0755" }
      /usr/local/sbin/slurm-names: { source: bin/slurm-names.sh, mode: "0755" }
    reload:
      # The daemons need its result.
      - { name: slurm-upkeep, files: [/etc/slurm/settings, /usr/local/sbin/slurm-node], command: slurm-node configure, after: slurm-upkeep }
    units:
      slurm-upkeep: { files: [/etc/slurm/settings, /usr/local/sbin/slurm-node, /usr/local/sbin/slurm-logins] }

  login_limits:
    when: limits_logins
    packages: "{{ system.sessions }}"
    files:
      /etc/systemd/system/user-runtime-dir@.service.d/60-slurm.conf: { source: limits/user-runtime-dir.conf }
    reload:
      - { name: slurm-sessions, files: [/etc/systemd/system/user-runtime-dir@.service.d/60-slurm.conf], command: systemctl daemon-reload }

roles:
  head:
    description: slurmctld, and slurmdbd on MariaDB
    data:
      jobs:
        paths: [/var/lib/slurm/slurmctld, /var/spool/slurmctld, /var/spool/slurm/ctld]
        units: slurmctld
        save: slurm-state save-jobs
        load: slurm-state load-jobs
        verify: slurm-state verify-jobs
        may_shrink: true
        no_backup: "{{ 'the queue is in `state_folder`, and is saved only with that shared folder' if vars.state_folder }}"
      # What an existing host has in them is shared as it is.
      shared-folders: &served
        find: "true"
        folders: "{{ let.own_folders if let.is_server else [] }}"
        units: "{{ ['slurm-shares'] + (['nfs-server'] if let.serves_nfs else []) }}"
        no_backup: "{{ 'the cluster serves no folder, so the homes are on each node or on another server' if let.is_server and not let.own_folders }}"
      accounting:
        folders: /var/lib/mysql
        units: [mariadb, slurmdbd]
        # With the settings in mariadb.cnf, a power loss may undo the last second of any database.
        find: |
          for folder in $({ echo /var/lib/mysql; my_print_defaults --mysqld 2>/dev/null | sed -n 's/^--datadir=//p'; } | sort -u); do
            for path in "$folder"/*/; do
              case $(basename "$path") in '*' | mysql | performance_schema | sys | lost+found) ;; *) echo "the database ${path%/}" ;; esac
            done
            [ ! -e "$folder/grastate.dat" ] || echo "the membership of a Galera cluster"
          done
          mariadb -Nse "SELECT DISTINCT CONCAT('the account ', user) FROM mysql.user WHERE user = 'slurm'" 2>/dev/null || true
        save: slurm-state save-accounting
        load: slurm-state load-accounting
        verify: slurm-state verify-accounting
    secrets:
      database_password: { bytes: 24, as: text, help: password of slurmdbd for MariaDB }
    packages: "{{ let.packages.head + (system.compilers if vars.mpi else []) }}"
    starts: [mariadb, slurmdbd, slurmctld]
    internal_ports: [6817, 6819]
    files:
      /etc/slurm/slurm.conf: { template: conf/slurm.conf.j2 }
      /etc/slurm/cgroup.conf: { template: conf/cgroup.conf.j2 }
      /etc/slurm/gres.conf: { template: conf/gres.conf.j2, when: production }
      /etc/slurm/nodes: { template: conf/nodes.j2 }
      /etc/slurm/slurmdbd.conf: { template: conf/slurmdbd.conf.j2, mode: "0600", owner: "{{ system.user }}:{{ system.user }}" }
      /etc/slurm/accounting.sql: { template: conf/accounting.sql.j2, mode: "0600" }
      /etc/slurm/accounts: { template: conf/accounts.j2 }
      /etc/slurm/limits: { template: conf/limits.j2 }
      "{{ system.mariadb }}/70-slurm.cnf": { source: conf/mariadb.cnf }
      /etc/slurm/prolog_slurmctld: { template: scripts/prolog_slurmctld.j2, mode: "0755", when: prolog_slurmctld }
      /etc/slurm/epilog_slurmctld: { template: scripts/epilog_slurmctld.j2, mode: "0755", when: epilog_slurmctld }
      /etc/systemd/system/slurmdbd.service.d/muster.conf: { source: units/slurmdbd.conf }
      /etc/systemd/system/slurmctld.service.d/muster.conf: { source: units/slurmctld.conf }
      /usr/local/lib/slurm/check-head.sh: { source: lib/check-head.sh }
      /usr/local/lib/slurm/mailprog: { source: mail/mailprog.sh, mode: "0755" }
      /usr/local/lib/slurm/check-takeover.sh: { source: takeover/check-takeover.sh }
      /usr/local/lib/slurm/takeover.sh: { source: takeover/takeover.sh }
      /usr/local/lib/slurm/dump: { source: built-in/galera/dump.sh, mode: "0755" }
      /usr/local/lib/slurm/prolog_slurmctld: { source: scripts/run.sh, mode: "0755" }
      /usr/local/lib/slurm/epilog_slurmctld: { source: scripts/run.sh, mode: "0755" }
      /usr/local/sbin/slurm-accounts: { source: bin/slurm-accounts.sh, mode: "0755" }
      /usr/local/sbin/slurm-await-nodes: { source: bin/slurm-await-nodes.sh, mode: "0755" }
      /usr/local/sbin/slurm-drain: { source: bin/slurm-drain.sh, mode: "0755" }
      /usr/local/sbin/slurm-limits: { source: bin/slurm-limits.sh, mode: "0755" }
      /usr/local/sbin/slurm-power: { source: bin/slurm-power.sh, mode: "0755", when: production }
      /usr/local/sbin/slurm-quickack: { source: bin/slurm-quickack.sh, mode: "0755" }
      /usr/local/sbin/slurm-resume: { source: bin/slurm-resume.sh, mode: "0755" }
      /usr/local/sbin/slurm-start: { source: bin/slurm-start.sh, mode: "0755" }
      /usr/local/sbin/slurm-state: { source: bin/slurm-state.sh, mode: "0755" }
      /usr/local/sbin/slurm-takeover: { source: takeover/slurm-takeover.sh, mode: "0755" }
      /usr/local/sbin/slurm-wait: { source: bin/slurm-wait.sh, mode: "0755" }
    cloud_init:
      bootcmd: "{{ [let.save_former_settings] if vars.existing_cluster else [] }}"
    reload:
      - name: units
        files:
          - /etc/systemd/system/slurmdbd.service.d/muster.conf
          - /etc/systemd/system/slurmctld.service.d/muster.conf
        command: systemctl daemon-reload{{ " && systemctl enable mariadb slurmdbd slurmctld" if system.plain_units }}
      - name: database
        files: [/etc/slurm/accounting.sql]
        command: slurm-takeover && systemctl start mariadb && mariadb < /etc/slurm/accounting.sql
        timeout: 24h
      # A new release converts the database first.
      - { name: slurmdbd, files: [/etc/slurm/slurmdbd.conf], command: slurm-start slurmdbd, timeout: 24h }
      - name: accounts
        files: [/etc/slurm/accounts, /usr/local/sbin/slurm-accounts, /etc/slurm/limits]
        command: slurm-start conversion && slurm-limits
        timeout: 24h
      # Slurm only adds nodes when its controller starts. Jobs keep running meanwhile.
      - name: slurmctld
        files: [/etc/slurm/slurm.conf, /etc/slurm/cgroup.conf, /etc/slurm/gres.conf]
        command: "{{ 'slurm-start slurmctld' if let.starts_controller else 'echo slurmctld starts with the first compute node' }}"
    features:
      quotas: &quotas
        when: has_quotas
        packages: "{{ ['quota'] if let.is_server else [] }}"
        reload:
          # The first time, it counts all files.
          - { name: slurm-quotas, files: [/etc/slurm/settings], command: slurm-quotas apply, after: slurm-upkeep, timeout: 6h, on_remove: skip }
      cleaning: &cleaning
        when: cleaned_folders
        files:
          /usr/local/sbin/slurm-clean: { source: limits/slurm-clean.sh, mode: "0755" }
          /etc/systemd/system/slurm-clean.service: { source: limits/slurm-clean.service }
          /etc/systemd/system/slurm-clean.timer: { source: limits/slurm-clean.timer }
        units:
          slurm-clean.timer:
      mail: &mail
        when: mail
        packages: [python3, ca-certificates]
        files:
          /etc/slurm/mail.json: { template: mail/settings.json.j2, mode: "0600", needed_by_data: false }
          /etc/systemd/system/slurm-mail.service: { source: mail/slurm-mail.service }
          /usr/local/lib/slurm/send-mail.py: { source: mail/send.py }
        units:
          slurm-mail: { files: [/etc/slurm/mail.json, /usr/local/lib/slurm/send-mail.py] }
    health:
      command: slurm-check munge mariadb slurmdbd{{ " slurmctld" if let.starts_controller }}{{ let.check_folders }}
      timeout: 60s

  backup:
    description: a second slurmctld, which takes over while the head is lost
    optional: true
    needs: [head]
    packages: "{{ let.packages.backup }}"
    starts: [slurmctld]
    internal_ports: [6817]
    files:
      /etc/slurm/slurm.conf: { template: conf/slurm.conf.j2 }
      /etc/slurm/cgroup.conf: { template: conf/cgroup.conf.j2 }
      /etc/slurm/gres.conf: { template: conf/gres.conf.j2 }
      /etc/slurm/prolog_slurmctld: { template: scripts/prolog_slurmctld.j2, mode: "0755", when: prolog_slurmctld }
      /etc/slurm/epilog_slurmctld: { template: scripts/epilog_slurmctld.j2, mode: "0755", when: epilog_slurmctld }
      /etc/systemd/system/slurmctld.service.d/muster.conf: { source: units/slurmctld.conf }
      /usr/local/lib/slurm/mailprog: { source: mail/mailprog.sh, mode: "0755" }
      /usr/local/lib/slurm/prolog_slurmctld: { source: scripts/run.sh, mode: "0755" }
      /usr/local/lib/slurm/epilog_slurmctld: { source: scripts/run.sh, mode: "0755" }
      /usr/local/sbin/slurm-await-nodes: { source: bin/slurm-await-nodes.sh, mode: "0755" }
      /usr/local/sbin/slurm-power: { source: bin/slurm-power.sh, mode: "0755" }
      /usr/local/sbin/slurm-start: { source: bin/slurm-start.sh, mode: "0755" }
      /usr/local/sbin/slurm-state: { source: bin/slurm-state.sh, mode: "0755" }
      /usr/local/sbin/slurm-wait: { source: bin/slurm-wait.sh, mode: "0755" }
    reload:
      - name: slurmctld
        files: [/etc/slurm/slurm.conf, /etc/slurm/cgroup.conf, /etc/slurm/gres.conf, /etc/systemd/system/slurmctld.service.d/muster.conf]
        # Stopped first, so that slurm-start leaves the head's partitions alone.
        command: systemctl daemon-reload && systemctl enable slurmctld && systemctl stop slurmctld && slurm-start slurmctld
    features: { mail: *mail }
    health:
      command: slurm-check munge slurmctld{{ let.check_folders }}
      timeout: 60s

  storage:
    description: serves the shared folders instead of the head
    optional: true
    data:
      folders: *served
    features: { quotas: *quotas, cleaning: *cleaning }
    health:
      command: "{{ 'systemctl is-active slurm-shares' if let.folders else fail('`slurm/storage` has nothing to serve; list folders under `shared`') }}"

  compute:
    description: slurmd, which gets its configuration from the head
    needs: [head]
    packages: "{{ let.packages.compute + (let.packages.pam if vars.restrict_logins else []) }}"
    starts: [slurmd]
    internal_ports: [6818]
    files:
      /etc/default/slurmd: { template: conf/slurmd.default.j2 }
      /etc/slurm/hardware: { template: conf/hardware.j2 }
      /etc/slurm/node_check: { template: scripts/node_check.j2, mode: "0755", when: node_check }
      /etc/slurm/prolog: { template: scripts/prolog.j2, mode: "0755", when: prolog }
      /etc/slurm/epilog: { template: scripts/epilog.j2, mode: "0755", when: epilog }
      /etc/slurm/task_prolog: { template: scripts/task_prolog.j2, mode: "0755", when: task_prolog }
      /etc/slurm/task_epilog: { template: scripts/task_epilog.j2, mode: "0755", when: task_epilog }
      /etc/systemd/logind.conf.d/60-slurm.conf: { source: units/logind.conf }
      /etc/systemd/system/slurmd.service.d/muster.conf: { template: units/slurmd.conf.j2 }
      /usr/local/lib/slurm/prolog: { source: scripts/run.sh, mode: "0755" }
      /usr/local/lib/slurm/epilog: { source: scripts/run.sh, mode: "0755" }
      /usr/local/lib/slurm/task_prolog: { source: scripts/run.sh, mode: "0755" }
      /usr/local/lib/slurm/task_epilog: { source: scripts/run.sh, mode: "0755" }
      /usr/local/sbin/slurm-health: { source: bin/slurm-health.sh, mode: "0755" }
      /usr/local/sbin/slurm-job-tmp: { source: bin/slurm-job-tmp.sh, mode: "0755" }
      /usr/local/sbin/slurm-start: { source: bin/slurm-start.sh, mode: "0755" }
      /usr/local/sbin/slurm-wait: { source: bin/slurm-wait.sh, mode: "0755" }
      /usr/local/sbin/slurm-when-idle: { source: bin/slurm-when-idle.sh, mode: "0755" }
    cloud_init:
      # New libraries do not work with the driver that the kernel has loaded.
      write_files:
        "{{ [{'path': '/etc/apt/apt.conf.d/52slurm-gpus', 'content': 'Unattended-Upgrade::Package-Blacklist { \".*nvidia\"; \".*cuda\"; \"amdgpu\"; };\\n'}]
        if node.facts.gpus and not system.from_epel else [] }}"
      # Slurm's commands would prefer it to the configuration of the head.
      muster: "{{ {'absent': ['/etc/slurm/slurm.conf']} if surveyed('has_foreign_conf') else {} }}"
    reload:
      - name: "{{ 'slurmd-unit' if 'head' in let.roles else 'units' }}"
        files: [/etc/systemd/system/slurmd.service.d/muster.conf]
        command: systemctl daemon-reload{{ " && systemctl enable slurmd" if system.plain_units }}
      # A restart of logind would end graphical sessions.
      - name: slurm-logind
        files: [/etc/systemd/logind.conf.d/60-slurm.conf]
        command: "! systemctl is-active --quiet systemd-logind || systemctl kill --signal=HUP systemd-logind"
      - { name: slurmd, files: [/etc/default/slurmd], command: slurm-start slurmd }
    hooks:
      drain: { on: head, command: "slurm-drain {{ let.name }}", timeout: 10m }
      resume: { on: head, command: "slurm-resume {{ let.name }}", timeout: 1m }
      when_idle: { command: slurm-when-idle request, timeout: 1m }
    health:
      command: slurm-check munge slurmd registered{{ let.check_folders }}
      timeout: 60s

  login:
    description: node where users log in and submit jobs
    needs: [head]
    packages: "{{ ['openssh-server'] + (system.compilers if vars.mpi else []) }}"
    ports: [22]
    files:
      /etc/slurm/slurm.conf: { template: conf/slurm.conf.j2 }
    health:
      command: slurm-check munge controller{{ let.check_folders }}
      timeout: 60s

test:
  cluster:
    vars: { users: [{ name: student, uid: 2001 }] }
    groups:
      head: { recipe: slurm/head, image: debian-12 }
      compute: { recipe: slurm/compute, image: debian-12, count: 2..3 }
      login: { recipe: slurm/login, image: debian-12 }
  verify: { on: head-1, command: "cd /; srun printenv SLURMD_NODENAME" }
  # One job runs with an open file in its home, and another one waits for it.
  work_start:
    on: head-1
    command: |
      set -e; cd /tmp
      first=$(runuser -u student -- sbatch --parsable --no-requeue --mem=50 --wrap 'trap "exit 0" USR1; cd; while date && test -e ~/dates; do sleep 0.2; done > dates; exit 1')
      second=$(runuser -u student -- sbatch --parsable --mem=50 -d "afterok:$first" --wrap true)
      echo "$first $second" > /root/jobs
      until squeue -h -j "$first" -o %T | grep -qx RUNNING; do sleep 1; done
  work_verify:
    on: head-1
    timeout: 2m
    command: |
      read -r first second < /root/jobs
      scancel --batch --signal=USR1 "$first"
      while squeue -h -j "$first,$second" -o %r | grep -qv NeverSatisfied; do sleep 1; done
      squeue -h -t all -j "$first,$second" -o %T | xargs | grep -x 'COMPLETED COMPLETED'
  backup:
    write:
      on: login-1
      command: |
        cd /home/student
        runuser -u student -- srun --job-name=finished --mem=50 sh -c 'echo stored > result'
        runuser -u student -- sbatch --job-name=waiting --begin=now+1day --mem=50 --wrap true
        runuser -u student -- sbatch --job-name=running --mem=50 --wrap 'date >> starts; sleep 1d'
    # Some of these end between the dump of the accounting and the copy of the queue.
    load: { on: login-1, command: "cd /home/student && runuser -u student -- srun --mem=50 sh -c 'date >> dates; sleep 4'" }
    verify:
      - on: "@login,@compute"
        command: cd /home/student && grep -x stored result && stat -c %U result | grep -x student && test ! -e later
      # The job that was running is still in the queue, and has not started again.
      - { on: head-1, command: "squeue -h --name=running | grep . && wc -l < /home/student/starts | grep -x 1" }
      - on: head-1
        command: |
          sacct -nPX -u student -S now-1day -o jobname,state | grep -x 'finished|COMPLETED'
          squeue -h -u student -o '%j %T' | grep -x 'waiting PENDING'
          test -z "$(sacct -nPX -a -S now-1day --name=later)"
          test "$(sacct -nPX -a --state=RUNNING -o jobid)" = "$(squeue -h -t RUNNING -o %i)"
    change:
      - on: login-1
        command: |
          cd /home/student
          scancel --name=waiting
          runuser -u student -- srun --job-name=later --mem=50 sh -c 'rm -f result; touch later'
      - { on: head-1, command: "sacct -nPX -a -S now-1day --name=later | grep COMPLETED" }
  edits:
    - name: people
      vars:
        users: [{ name: student, uid: 2001, max_jobs: 3 }, { name: cleo, uid: 2002, groups: [lab], account: physics }]
        accounts: [{ name: physics, max_cpus: 4 }]
      verify:
        - { on: compute-1, command: "su - cleo -c 'id -Gn' | grep -w lab && mountpoint /home/cleo" }
        - { on: head-1, command: "sacctmgr -nP show assoc format=grpjobs,grptres | tr -d '|' | sort | xargs | grep -x '3 cpu=4'" }
      undone:
        - { on: login-1, command: "! su cleo -c true" }
        - { on: head-1, command: "! sacctmgr -nP show assoc format=user,grpjobs,grptres | grep -E 'cleo|[0-9]'" }
    - name: scheduling
      vars:
        partitions: [{ name: debug }, { name: short, max_time: "10" }]
        prolog: "#!/bin/sh\ntrue\n"
        task_prolog: "#!/bin/sh\necho export LAB=yes\n"
        extra_conf: DebugFlags=Gres
        job_tmp: /var/tmp
        shared: [{ path: /scratch, mode: "1777" }]
      verify: { on: head-1, command: "cd /scratch && srun -p short sh -c 'echo $LAB $TMPDIR > seen' && grep 'yes /var/tmp/slurm-job' seen" }
      undone: { on: head-1, command: "cd /; srun sh -c '! printenv LAB && ! mountpoint /scratch'" }
    - { vars: { extra_conf: SchedulerType=sched/none }, refused: Slurm rejects }
  load: { on: login-1, command: "cd /tmp && runuser -u student -- sbatch --hold --mem=50 --wrap true && sleep 3" }
  removed: { on: head-1, command: "test -s /var/lib/slurm/slurmctld/job_state && ! pidof slurmctld" }
  ignore: [/etc/munge/munge.key, /etc/slurm/slurmdbd.conf, /etc/slurm/accounting.sql]
  foreign_write: { on: head-1, command: "mariadb -e 'CREATE USER slurm@localhost IDENTIFIED BY \"earlier\"'" }
  foreign_verify: { on: head-1, command: "MYSQL_PWD=earlier mariadb -u slurm -e 'SELECT 1'" }
