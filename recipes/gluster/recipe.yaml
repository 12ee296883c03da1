name: gluster
description: A shared folder on GlusterFS. Each server has a copy of all files; with three, it survives the loss of one.

systems:
  debian-12:
  debian-13:
  redhat: { refused: it uses Debian's packages and paths }

vars:
  mount_point: { type: text, default: /shared, pattern: "(/[A-Za-z0-9._-]+)+", help: where servers and clients see the folder }
  acl: { type: bool, default: true, help: whether files can have POSIX ACLs }

secrets:
  ca: { as: ca, help: servers and clients authenticate each other with its certificates }

data:
  mount_point: { kind: disposable, paths: "{{ vars.mount_point }}" }
  certificate: { kind: disposable, paths: [/usr/lib/ssl/glusterfs.key, /etc/ssl/glusterfs.key] }
packages: [glusterfs-client, fuse3]
files:
  /usr/lib/ssl/glusterfs.ca: { template: ca.crt.j2 }
  /usr/lib/ssl/glusterfs.pem: { template: node.crt.j2 }
  /usr/lib/ssl/glusterfs.key: { template: node.key.j2, mode: "0600", needed_by_data: false }
  # Debian 13 reads these instead. With both, a node still finds them after an upgrade of its system.
  /etc/ssl/glusterfs.ca: { template: ca.crt.j2 }
  /etc/ssl/glusterfs.pem: { template: node.crt.j2 }
  /etc/ssl/glusterfs.key: { template: node.key.j2, mode: "0600", needed_by_data: false }
  /var/lib/glusterd/secure-access: { source: secure-access }
  /etc/glusterfs/settings: { template: settings.j2 }
  /etc/systemd/system/gluster-mount.service: { template: mount.service.j2 }
  /usr/local/sbin/gluster-follow: { source: follow.sh, mode: "0755" }
  /etc/glusterfs/mount-point: { source: built-in/nfs/mount-point.sh, mode: "0755" }
  /etc/glusterfs/place.sh: { source: built-in/nfs/place.sh }
check: { source: check.sh }
on_remove: |
  systemctl stop gluster-follow gluster-mount 2>/dev/null || true
  chattr -i {{ vars.mount_point }} 2>/dev/null || true
  rm -f /var/lib/muster/gluster-mount-point
reload:
  - name: gluster-mount-point
    files: [/etc/systemd/system/gluster-mount.service, /etc/glusterfs/mount-point]
    command: /etc/glusterfs/mount-point gluster {{ vars.mount_point }}
    after: gluster-mount
  # In the background, since the pool may forget a removed server only later.
  - name: gluster-follow
    files: [/etc/glusterfs/settings]
    after: "{{ 'gluster-pool' if 'gluster/server' in group.recipes else 'gluster-mount' }}"
    command: >-
      systemctl stop gluster-follow 2>/dev/null;
      systemd-run --quiet --collect --unit gluster-follow
      /usr/local/sbin/gluster-follow {{ vars.mount_point }} {{ role_nodes("server") | map(attribute="name") | join(" ") }}

# Nodes with different CAs refuse each other.
together: [/usr/lib/ssl/glusterfs.ca]

roles:
  server:
    description: stores a copy in /srv/gluster, and mounts the folder
    data:
      files:
        kind: replicated
        paths: [/srv/gluster/brick, /var/lib/glusterd/vols, /var/lib/glusterd/peers]
        # A single brick may lack changes, and must not be written directly.
        copy: "{{ vars.mount_point }}"
        live: true
        owners: numbers
        identity: |
          findmnt --types fuse.glusterfs {{ vars.mount_point }} > /dev/null && timeout 30 ls {{ vars.mount_point }} > /dev/null ||
            { echo "{{ vars.mount_point }} is not mounted, or does not answer" >&2; exit 1; }
          sed -n 's/^volume-id=//p' /var/lib/glusterd/vols/shared/info | grep .
    one_at_a_time: true
    packages: [glusterfs-server]
    internal_ports: [24007]
    without_login: [{ port: 111, what: "the list of RPC services; its packages bring rpcbind" }]
    disks: [/srv/gluster]
    files:
      /usr/local/sbin/gluster-pool: { source: pool.sh, mode: "0755" }
      /etc/systemd/system/gluster-pool.service: { source: pool.service }
      /etc/systemd/system/gluster-copy.service: { source: copy.service }
    reload:
      - name: gluster-copy
        files: [/etc/systemd/system/gluster-copy.service]
        command: systemctl daemon-reload && systemctl enable --quiet --now gluster-copy && /usr/local/sbin/gluster-pool revive
    units:
      glusterd: { files: [/usr/lib/ssl/glusterfs.pem], before: /usr/local/sbin/gluster-pool prepare }
      gluster-pool: { files: [/etc/glusterfs/settings, /usr/local/sbin/gluster-pool], before: /usr/local/sbin/gluster-pool found }
      gluster-mount:
    hooks:
      join: { command: /usr/local/sbin/gluster-pool fill, timeout: 48h }
      drain: { on: server, command: '[ "$MUSTER_REASON" = shutdown ] || /usr/local/sbin/gluster-pool spare {{ node.name }}', timeout: 1h }
      left: { on: server, command: "/usr/local/sbin/gluster-pool forget {{ node.name }}" }
    health:
      command: "/usr/local/sbin/gluster-pool check && mountpoint {{ vars.mount_point }} && timeout 15 stat --file-system {{ vars.mount_point }}"
      timeout: 3m
    cluster_health:
      command: |
        copies=$(/usr/local/sbin/gluster-pool copies | grep -cw online)
        echo "$copies of {{ group.count }} copies"
        test "$copies" = {{ group.count }}
      timeout: 2m

  client:
    description: mounts the folder
    needs: [server]
    units:
      gluster-mount:
    health:
      command: "mountpoint {{ vars.mount_point }} && timeout 15 stat --file-system {{ vars.mount_point }}"
      timeout: 2m

test:
  cluster:
    groups:
      store: { recipe: gluster/server, image: debian-12, count: 3..4 }
      client: { recipe: gluster/client, image: debian-12 }
  write: { on: client-1, command: "mkdir -p /shared/a/b && seq 100000 > /shared/a/b/kept && sync /shared/a/b/kept" }
  verify:
    - { on: "@client,@store", command: "seq 100000 | cmp - $(findmnt -nt fuse.glusterfs -o target)/a/b/kept" }
    # Each server has its own copy, also of what was written while it was down.
    - { on: "@store", command: "seq 100000 | cmp - /srv/gluster/brick/a/b/kept && test $(gluster-pool copies | grep -c ' online 0$') = $(gluster-pool copies | wc -l)", timeout: 3m }
  load: { on: client-1, command: date >> $(findmnt -nt fuse.glusterfs -o target)/a/load }
  backup:
    write: { on: client-1, command: "install -o 2001 -g 3001 -m 640 /etc/os-release /shared/a/report" }
    verify: { on: "@client,@store", command: "stat -c '%u %g %a' /shared/a/report | grep -x '2001 3001 640' && test ! -e /shared/later" }
    change: { on: client-1, command: "rm -f /shared/a/report; echo changed | tee /shared/a/b/kept > /shared/later" }
  edits:
    - vars: { mount_point: /srv/other }
      interrupts: true
      verify: { on: "@client,@store", command: "! mountpoint /shared && touch /shared/free && rm /shared/free" }
  upgrade_interrupts: true # the folder is mounted again, with ACLs
  removed: { on: "@store", command: "seq 100000 | cmp - /srv/gluster/brick/a/b/kept && ! pidof glusterfsd glusterfs" }
  ignore: [rpc-statd-notify.service, rpcbind.service, rpcbind.socket, tcp/111, udp/111] # other software may use them
  foreign_write:
    - { on: store-1, command: "install -D /etc/os-release /srv/gluster/brick/report" }
    - { on: client-1, command: "install -D /etc/os-release /shared/report" }
  foreign_verify:
    - { on: store-1, command: "cmp /etc/os-release /srv/gluster/brick/report" }
    - { on: client-1, command: "cmp /etc/os-release /shared/report" }
