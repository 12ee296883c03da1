name: nfs
description: A folder that one server shares with its clients.

systems:
  debian-12:
    values:
      server: [nfs-ganesha, nfs-ganesha-vfs, openssh-server]
      client: [nfs-common, sshfs, bindfs]
      core_options: ""
  # Ganesha 6 otherwise exits without a capability that containers and sandbox nodes lack.
  debian-13: { values: &ganesha6 { core_options: "Allow_Set_Io_Flusher_Fail = true; " } }
  ubuntu-24.04: { tested: false }
  ubuntu-26.04: { tested: false, values: *ganesha6 }
  rocky-9:
    tested: false
    values:
      server: [centos-release-nfs-ganesha5, nfs-ganesha, nfs-ganesha-vfs, openssh-server, policycoreutils-python-utils]
      client: [epel-release, nfs-utils, fuse-sshfs, bindfs]
  redhat: { refused: it has the names of packages only for version 9 of Rocky Linux and its relatives }

vars:
  mount_point: { type: text, default: /shared, pattern: "(/[A-Za-z0-9._-]+)+", help: where clients see the folder }
  protocol:
    type: text
    default: auto
    choices: [auto, nfs, sftp]
    help: how clients mount it; auto uses SFTP only if their kernel has no NFS client, and asks first

secrets:
  client_key: { as: ssh-key, help: authenticates clients that use SFTP }
  host_key: { as: ssh-key, help: authenticates the server to them }

# Clients that use SFTP cannot connect with the former keys.
together: [/etc/nfs-share/host_key, /etc/nfs-share/client_key]
survey: { ask: ask.sh, decide: decide.j2 }
check: { source: check.sh }

files:
  /etc/needrestart/conf.d/muster-nfs.conf: { source: needrestart.conf }
  /etc/nfs-share/host.sh: { source: built-in/host.sh }
  /etc/nfs-share/share.sh: { source: share.sh }

roles:
  server:
    description: stores the folder in /srv/nfs/share, and exports it to the current clients
    data:
      # Its files belong to the accounts of the clients.
      share: { paths: /srv/nfs/share, owners: numbers }
      exports:
        kind: disposable
        find: grep -lsE '^\s*(EXPORT\b|%include|/)' /etc/ganesha/ganesha.conf /etc/exports /etc/exports.d/*.exports | sed 's/^/the exports in /'
    packages: "{{ system.server }}"
    internal_ports: [2049, 2050]
    without_login:
      - { port: 2049, what: "all files, for the addresses of the clients" }
      - { port: 111, what: the list of RPC services }
      - { what: the status of NFS locks }
    starts: [nfs-ganesha-lock]
    disks: [/srv/nfs]
    files:
      /etc/ganesha/ganesha.conf: { template: ganesha.conf.j2 }
      /etc/nfs-share/host_key: { template: host_key.j2, mode: "0600", needed_by_data: false }
      /etc/nfs-share/authorized_keys: { template: authorized_keys.j2 }
      /etc/nfs-share/sftp: { source: sftp.sh, mode: "0755" }
      /etc/systemd/system/nfs-share-sftp.service: { source: sftp.service }
      /usr/local/lib/systemd/system/nfs-ganesha.service.d/10-muster-restart.conf: { source: restart.conf }
    reload:
      - { name: nfs-crashes, files: [/usr/local/lib/systemd/system/nfs-ganesha.service.d/10-muster-restart.conf], command: systemctl daemon-reload }
    units:
      nfs-ganesha:
        files: [/etc/ganesha/ganesha.conf]
        on_change: reload
        before: test -d /srv/nfs/share || install -d -m 1777 /srv/nfs/share
      nfs-share-sftp: { files: [/etc/nfs-share/host_key] }
    health: { ports: [2049, 2050] }

  client:
    description: mounts the folder
    data:
      mount_point: { kind: disposable, paths: "{{ vars.mount_point }}" }
    needs: [server]
    without_login: [{ port: 111, what: the list of RPC services }]
    packages: "{{ system.client }}"
    files:
      /etc/nfs-share/mount: { template: mount.sh.j2, mode: "0755" }
      /etc/nfs-share/require-nfs: { template: require-nfs.sh.j2, mode: "0755" }
      /etc/nfs-share/probe: { template: probe.sh.j2, mode: "0755" }
      /etc/nfs-share/client_key: { template: client_key.j2, mode: "0600", needed_by_data: false }
      /etc/nfs-share/known_hosts: { template: known_hosts.j2 }
      /etc/systemd/system/nfs-share.service: { template: mount.service.j2 }
      /etc/nfs-share/mount-point: { source: mount-point.sh, mode: "0755" }
      /etc/nfs-share/place.sh: { source: place.sh }
    reload:
      - name: nfs-mount-point
        files: [/etc/nfs-share/mount, /etc/nfs-share/mount-point]
        command: "/etc/nfs-share/mount-point nfs {{ vars.mount_point }}"
        after: nfs-share
    on_remove: |
      systemctl stop nfs-share 2>/dev/null || true
      chattr -i {{ vars.mount_point }}/. 2>/dev/null || true
      rm -f /var/lib/muster/nfs-mount-point
    units:
      nfs-share: { files: [/etc/nfs-share/mount, /etc/nfs-share/client_key, /etc/nfs-share/known_hosts] }
    health:
      # Checks also run on a node that still waits for this configuration, and so for the script.
      command: >-
        test ! -e /etc/nfs-share/probe || /etc/nfs-share/probe &&
        mountpoint {{ vars.mount_point }} && timeout 5 stat --file-system {{ vars.mount_point }}
      timeout: 2m

test:
  cluster:
    groups:
      files: { recipe: nfs/server, image: debian-12 }
      client: { recipe: nfs/client, image: debian-12, count: 2..3, cloud_init: { packages: [libnfs-utils] } }
  write: { on: client-1, command: echo stored > /shared/kept }
  verify:
    - { on: "@client", command: cat /shared/kept /srv/other/kept | grep -x stored }
    # The protocol NFS, whatever the kernel of the nodes supports.
    - { on: "@client", command: "nfs-cat 'nfs://files-1/share/kept?version=4' | grep -x stored" }
  load: { on: client-1, command: kept=$(ls /shared/kept /srv/other/kept | grep .) && date > $kept.load }
  # A program keeps a file open.
  work_start:
    on: client-1
    command: |
      file=$(ls /shared/kept /srv/other/kept | grep .).open
      systemd-run --collect --unit=test-work sh -c "while date && test -e $file; do sleep 0.2; done > $file"
  work_verify: { on: client-1, timeout: 20s, command: sleep 2 && systemctl is-active test-work && systemctl stop test-work }
  backup:
    write: { on: client-1, command: "install -D -o 2001 -g 3001 -m 640 /etc/os-release /shared/lab/report" }
    verify: { on: "@client", command: "stat -c '%u %g %a' /shared/lab/report | grep -x '2001 3001 640' && test ! -e /shared/later" }
    change: { on: client-1, command: "rm -rf /shared/lab; echo changed | tee /shared/kept > /shared/later" }
  edits:
    - vars: { mount_point: /srv/other, protocol: sftp }
      interrupts: true
      verify: { on: "@client", command: "mountpoint /srv/other && ! mountpoint /shared && touch /shared/free && rm /shared/free" }
      undone: { on: "@client", command: "! mountpoint /srv/other" }
  upgrade_interrupts: true # clients mount the folder again
  removed: [{ on: files-1, command: grep -x stored /srv/nfs/share/kept }, { on: "@client", command: "! mountpoint /shared" }]
  ignore: [rpc-statd-notify.service, rpcbind.service, rpcbind.socket, tcp/111, udp/111] # other software may use them
  loses_data: [files]
  foreign_write:
    - { on: files-1, command: "install -D /etc/os-release /srv/nfs/share/report" }
    - { on: client-1, command: "install -D /etc/os-release /shared/report" }
  foreign_verify:
    - { on: files-1, command: "cmp /etc/os-release /srv/nfs/share/report" }
    - { on: client-1, command: "cmp /etc/os-release /shared/report" }
