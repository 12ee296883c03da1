name: baseline
description: Administrators with keys, a hardened sshd, a firewall, time synchronisation and security updates.

systems:
  debian-12:
    values:
      common: [nftables, iproute2, sudo]
      updates: [unattended-upgrades]
      updates_file: /etc/apt/apt.conf.d/52muster-updates
      update_units: []
      sshd: ssh
      chrony: chrony
      is_redhat: false
  debian-13:
  ubuntu-22.04: { tested: false }
  ubuntu-24.04: { tested: false }
  ubuntu-26.04: { tested: false }
  rocky-9: &enterprise
    tested: false
    values:
      common: [nftables, iproute, sudo, diffutils, policycoreutils-python-utils]
      updates: [dnf-automatic]
      updates_file: /etc/muster/baseline/automatic.conf
      update_units: [dnf-automatic]
      sshd: sshd
      chrony: chronyd
      is_redhat: true
  rocky-10: *enterprise
  redhat: { refused: it has the names of packages only for versions 9 and 10 of Rocky Linux and its relatives }

vars:
  admins:
    type: list
    default: []
    help: "accounts that may use sudo without a password, as in `[{name: eva, ssh_authorized_keys: [...]}]`"
    items:
      type: mapping
      keys:
        name: { type: text, pattern: "[a-z_][a-z0-9_.-]{0,30}", help: the login name }
        ssh_authorized_keys: { type: list, items: { type: text }, help: public keys for logging in over SSH }
  harden_sshd: { type: bool, default: true, help: whether sshd accepts only keys and current algorithms }
  sshd: { type: mapping, default: {}, help: "settings of sshd, which override the recipe's, as in `{MaxAuthTries: 4}`" }
  firewall: { type: bool, default: true, help: whether all ports are closed that the file does not declare }
  admin_from: { type: list, default: [], items: &network { type: text, pattern: "[0-9a-fA-F:.]+(/[0-9]+)?" }, help: the networks that may reach sshd and the agent; by default all }
  ports_from: { type: list, default: [], items: *network, help: the networks that may reach the declared ports; by default all }
  port_sources:
    type: list
    default: []
    help: "the networks that may reach single declared ports, in place of `ports_from`, as in `[{port: 9090, from: [192.0.2.0/24]}]`"
    items:
      type: mapping
      keys:
        port: { type: number, min: 1, max: 65535 }
        from: { type: list, items: *network, help: "if it is empty, only the nodes and `trusted_networks`" }
  trusted_networks: { type: list, default: [], items: *network, help: "networks that may reach every port, as the nodes of the cluster do" }
  firewall_rules: { type: list, default: [], items: { type: text }, help: rules of nftables that come before the recipe's }
  time: { type: bool, default: true, help: whether chrony keeps the time }
  time_servers: { type: list, default: [], items: { type: text, pattern: "[A-Za-z0-9.:-]+" }, help: NTP servers that are preferred to those of the distribution }
  time_group: { type: group, default: ~, help: "the group that serves the time to the others, also without a source of its own" }
  ptp: { type: text, default: "", pattern: "[A-Za-z0-9_.-]*", help: the network card on which PTP is a further source of time }
  security_updates: { type: bool, default: true, help: whether they are installed each day; nothing is rebooted }
  manual_updates:
    type: list
    default: [containerd, cuda, docker, galera, libcuda, libnvidia, mariadb-server, munge, nvidia, postgresql-, rabbitmq-server, slurm]
    items: { type: text, pattern: "[a-z0-9+.-]+" }
    help: "packages whose names begin like this wait for `muster node update`, since they restart services or break GPUs"

let:
  own_sources: "{{ vars.port_sources | selectattr('port', 'in', group.listening.declared) | list }}"
  public_ports: "{{ group.listening.declared | reject('in', group.listening.internal + let.own_sources | map(attribute='port') | list) | list }}"
  sources:
    - { from: "{{ vars.trusted_networks }}" }
    - { port: "{{ let.public_ports }}", from: "{{ vars.ports_from }}" }
    - { port: "{{ let.public_ports | select('in', group.listening.of_group) | list }}", from: "{{ vars.ports_from or ['everybody'] }}" }
  chrony_folder: { path: /etc/chrony.conf, content: "confdir /etc/chrony/conf.d\n", append: true, defer: true }
  uses_ptp: "{{ vars.time and vars.ptp }}"

# The networks that the file names for this firewall also pass the filter for ports without a safe login.
admit: "{{ vars.port_sources + let.sources if vars.firewall else [] }}"

opens_access: >-
  {% if vars.firewall and vars.admin_from and 22 in let.public_ports and not vars.ports_from %}
  everybody reaches port 22 in spite of `admin_from`, since the group or a recipe declares it; `port_sources` limits it
  {% endif %}

check: { source: check.sh, timeout: 5m }

data:
  time:
    kind: disposable
    find: |
      for name in {{ "ntp ntpsec openntpd" if vars.time }}; do
        ! package_version $name >/dev/null || echo "$name, which chrony replaces"
      done

packages: "{{ system.common }}"
cloud_init:
  users: "{{ vars.admins | pick('name', 'ssh_authorized_keys', 'default_shell=/bin/bash', 'sudo=ALL=(ALL) NOPASSWD:ALL') }}"
  write_files: "{{ [let.chrony_folder] if system.is_redhat and vars.time else [] }}"
files:
  /etc/muster/baseline/host.sh: { source: built-in/host.sh }
  /etc/muster/baseline/rules: { source: rules.sh, mode: "0755" }
  /etc/systemd/system/nftables.service.d/muster-baseline.conf: { source: nftables.conf }
  /etc/systemd/system/muster-baseline-bridges.service: { source: bridges.service }
  /usr/local/sbin/muster-baseline: { source: access.sh, mode: "0755" }
  /etc/systemd/system/muster-baseline.service: { source: access.service }
  "/etc/systemd/system/{{ system.sshd }}.service.d/muster-baseline.conf": { source: ssh.conf }
  /etc/muster/baseline/firewall.nft: { template: firewall.nft.j2, validate: 'nft --check --file "$MUSTER_FILE"' }
  /etc/muster/baseline/sshd.conf:
    template: sshd.conf.j2
    # Other errors may come from what the host's own settings provide, such as its keys.
    validate: '! sshd -t -f "$MUSTER_FILE" 2>&1 | grep " line [0-9]" | grep -viE "(deprecated|unsupported) option [a-z0-9]"'
  /etc/muster/baseline/settings: { template: settings.j2 }
  /etc/muster/baseline/nodes: { template: nodes.j2 }
  /etc/muster/baseline/time: { template: time.sh.j2, mode: "0755" }
  /etc/chrony/conf.d/muster.conf: { template: chrony.conf.j2 }
  "{{ system.updates_file }}": { template: updates.conf.j2 }
  /etc/needrestart/conf.d/muster-baseline.conf: { template: needrestart.conf.j2 }
features:
  time:
    when: time
    packages: [chrony]
    files:
      "/usr/local/lib/systemd/system/{{ system.chrony }}.service.d/10-muster-restart.conf": { source: built-in/nfs/restart.conf }
    reload:
      - { name: baseline-crashes, files: ["/usr/local/lib/systemd/system/{{ system.chrony }}.service.d/10-muster-restart.conf"], command: systemctl daemon-reload }
  updates:
    when: security_updates
    packages: "{{ system.updates }}"
    files:
      "/etc/muster/baseline/{{ item }}.py": { each: "{{ system.update_units }}", source: dnf-automatic.py }
      "/etc/systemd/system/{{ item }}.service.d/muster-baseline.conf": { each: "{{ system.update_units }}", source: dnf-automatic.conf }
    units: { "{{ item }}.timer": { each: "{{ system.update_units }}" } }
  ptp:
    when: uses_ptp
    packages: [linuxptp]
    files: { /etc/systemd/system/muster-ptp.service: { template: ptp.service.j2 } }
# If the recipe returns, it tries its settings anew.
on_remove: rm -rf /var/lib/muster/access
access:
  program: /usr/local/sbin/muster-baseline
  files: [/etc/muster/baseline/firewall.nft, /etc/muster/baseline/sshd.conf]
  find: losses.sh
units:
  muster-baseline:
reload:
  - name: baseline-nodes
    files: [/etc/muster/baseline/nodes, /usr/local/sbin/muster-baseline]
    command: /usr/local/sbin/muster-baseline restore
  - name: baseline-units
    files: [/etc/systemd/system/nftables.service.d/muster-baseline.conf, /etc/systemd/system/muster-baseline-bridges.service]
    command: >-
      systemctl daemon-reload && systemctl enable --quiet muster-baseline-bridges 2>/dev/null &&
      if systemctl is-active --quiet docker; then systemctl restart muster-baseline-bridges; fi
  - name: baseline-time
    files: [/etc/muster/baseline/time, /etc/chrony/conf.d/muster.conf, /etc/systemd/system/muster-ptp.service]
    command: /etc/muster/baseline/time start
health: { command: /usr/local/sbin/muster-baseline verify && /etc/muster/baseline/time verify }

test:
  cluster:
    groups:
      web: { recipe: baseline, image: debian-12, count: 2..3 }
  verify:
    - { on: "@web", command: "muster-baseline check && sshd -T | grep -ix 'passwordauthentication no'" }
    - on: web-1
      command: for node in $MUSTER_NODES; do nft list table inet muster_baseline | grep -w "$(getent hosts $node | cut -d ' ' -f 1)"; done
  # The firewall must never be missing.
  work_start: { on: web-1, command: "systemd-run --collect --unit=test-work sh -c 'while nft list table inet muster_baseline >/dev/null; do sleep 0.1; done'" }
  work_verify: { on: web-1, timeout: 20s, command: systemctl is-active test-work && systemctl stop test-work }
  edits:
    - vars: { sshd: { Port: [22, 2222], Ciphers: [aes256-ctr, aes128-ctr] }, trusted_networks: [192.0.2.0/24], security_updates: false }
      verify: { on: "@web", command: "sshd -T | grep -ix 'ciphers aes256-ctr,aes128-ctr' && nft list ruleset | grep -c '2222\\|192.0.2.0' | grep -x 2" }
      undone: { on: "@web", command: "! nft list ruleset | grep '2222\\|192.0.2.0'" }
    - { vars: { sshd: { NoSuchSetting: 1 } }, refused: Bad configuration option }
    - { vars: { firewall_rules: [no such rule] }, refused: no such rule }
  removed: { on: "@web", command: "! nft list table inet muster_baseline && ! test -e /etc/ssh/sshd_config.d/00-muster-baseline.conf" }
  ignore: [chrony.service, unattended-upgrades.service] # they stay, with the settings of the distribution
  foreign_write:
    on: web-1
    command: |
      mkdir -p /tmp/other/DEBIAN
      printf 'Package: openntpd\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: none\n' >/tmp/other/DEBIAN/control
      dpkg-deb --build /tmp/other && dpkg --install /tmp/other.deb
  foreign_verify: { on: web-1, command: "dpkg --status openntpd && ! test -e /etc/muster/baseline" }
