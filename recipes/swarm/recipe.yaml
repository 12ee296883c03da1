name: swarm
description: Docker Swarm with one or several managers and any number of workers.

systems:
  debian-12: { values: { docker: [docker.io] } }
  debian-13: { values: { docker: [docker.io, docker-cli] } }
  ubuntu: { tested: false, values: { docker: [docker.io] } }
  redhat: { refused: it uses Debian's packages and paths }

vars:
  replicated:
    type: bool
    default: false
    help: allows several managers; set it for all groups
    irreversible: further managers may have joined the quorum

secrets:
  ca: { as: ca, when: replicated, help: managers give their join token to holders of its certificates }

data:
  # Docker is restarted with the recipe's settings, which would hide a `data-root` in another place.
  engine:
    kind: disposable
    paths: /etc/docker/daemon.json
    find: "[ ! -e /run/docker.pid ] || docker ps --quiet | sed 's/^/the running container /'"
starts: [containerd, docker.socket, docker]
packages: "{{ system.docker }}"
internal_ports: [7946]
without_login: [{ port: 4789, what: "overlay networks, by VXLAN", forgeable: true }]
disks: [/var/lib/docker]
files:
  /etc/docker/daemon.json: { source: daemon.json }
features:
  replicated:
    when: replicated
    files:
      /etc/docker/swarm-settings: { template: member-settings.j2 }
      /usr/local/sbin/swarm-member: { source: member.sh, mode: "0755" }
units:
  docker: { files: [/etc/docker/daemon.json] }

roles:
  manager:
    description: stores the services and schedules their tasks
    data:
      services:
        kind: replicated
        paths: /var/lib/docker/swarm
        save: /usr/local/sbin/swarm-backup save-folder
        load: /usr/local/sbin/swarm-backup load-folder
        verify: /usr/local/sbin/swarm-backup verify-folder
        identity: /usr/local/sbin/swarm-backup identity
        # Docker compacts its log.
        may_shrink: true
    one_at_a_time: true
    vars:
      subnets: { type: text, default: 172.30.0.0/16, pattern: "[0-9.]+/[0-9]+", help: addresses of overlay networks }
      backups: { type: number, default: 0, min: 0, help: how many daily backups of the swarm each manager keeps }
    check: { source: check.sh }
    internal_ports: [2377]
    files:
      /etc/docker/swarm-init: { template: init.sh.j2, mode: "0755" }
      /etc/docker/swarm-backup-settings: { template: backup-settings.j2 }
      /usr/local/sbin/swarm-backup: { source: backup.sh, mode: "0755" }
    features:
      tokens:
        when: replicated
        packages: [socat]
        internal_ports: [2378]
        files:
          /etc/docker/swarm-ca.crt: { template: ca.crt.j2 }
          /etc/docker/swarm-node.pem: { template: node.pem.j2, mode: "0600", needed_by_data: false }
          /etc/systemd/system/swarm-token.service: { template: token.service.j2 }
      backups:
        when: backups
        files:
          /etc/systemd/system/swarm-backup.service: { source: backup.service }
          /etc/systemd/system/swarm-backup.timer: { source: backup.timer }
        units:
          swarm-backup.timer:
    reload:
      - name: swarm-token
        files: [/etc/systemd/system/swarm-token.service, /etc/docker/swarm-ca.crt, /etc/docker/swarm-node.pem]
        command: systemctl daemon-reload && systemctl enable --quiet swarm-token && systemctl restart swarm-token
      - { name: swarm, files: [/etc/docker/swarm-init], command: /etc/docker/swarm-init }
      - { name: swarm-backup, files: [/usr/local/sbin/swarm-backup], command: rm -f /var/lib/docker/swarm-restored }
    hooks:
      drain:
        on: manager
        command: |
          {% if vars.replicated %}
          [ "$MUSTER_REASON" != shutdown ] && docker node inspect {{ node.name }} >/dev/null 2>&1 || exit 0
          docker node update --availability drain {{ node.name }} || exit
          while docker node ls --filter name={{ node.name }} | grep -qE ' {{ node.name }} +Ready' &&
            docker node ps {{ node.name }} | grep -qE ' (Running|Shutdown) +Running '; do sleep 1; done
          {% endif %}
      resume:
        on: manager
        command: "{% if vars.replicated %}until docker node update --availability active {{ node.name }}; do sleep 2; done{% endif %}"
        timeout: 3m
      leave: { on: manager, command: "{% if vars.replicated %}/usr/local/sbin/swarm-member demote {{ node.name }}{% endif %}" }
      left: { on: manager, command: "{% if vars.replicated %}/usr/local/sbin/swarm-member remove {{ node.name }}{% endif %}" }
    publish:
      token: { command: docker swarm join-token --quiet worker }
    health:
      # After a restore, `up` must publish the token again.
      command: test ! -e /var/lib/docker/swarm-restored && docker node inspect --pretty self
      timeout: 2m
    cluster_health:
      command: |
        [ ! -e /usr/local/sbin/swarm-backup ] || /usr/local/sbin/swarm-backup merge-nodes || exit
        ready=$(docker node ls | grep -cw Ready) all={{ (role_nodes("manager") + role_nodes("worker")) | length }}
        echo "$ready of $all Swarm nodes"
        test "$ready" = $all

  worker:
    description: runs tasks
    data:
      membership: { kind: disposable, paths: /var/lib/docker/swarm }
    needs: [manager]
    files:
      /etc/docker/swarm-join.json: { template: join.json.j2, mode: "0600" }
      /etc/docker/swarm-join: { source: join.sh, mode: "0755" }
      /etc/docker/swarm-state: { source: state.sh, mode: "0755" }
    reload:
      - name: swarm
        files: [/etc/docker/swarm-join.json]
        command: "{{ '/usr/local/sbin/swarm-member worker' if vars.replicated else '/etc/docker/swarm-join' }}"
    hooks:
      drain:
        on: manager
        command: |
          [ "$MUSTER_REASON" != shutdown ] && docker node inspect {{ node.name }} >/dev/null 2>&1 || exit 0
          docker node update --availability drain {{ node.name }} || exit
          while docker node ls --filter name={{ node.name }} | grep -qE ' {{ node.name }} +Ready' &&
            docker node ps {{ node.name }} | grep -qE ' (Running|Shutdown) +Running '; do sleep 1; done
      resume: { on: manager, command: "docker node update --availability active {{ node.name }}" }
      left: { on: manager, command: "! docker node inspect {{ node.name }} >/dev/null 2>&1 || docker node rm --force {{ node.name }}" }
    health: { command: /etc/docker/swarm-state | tee /dev/stderr | grep -qx active, timeout: 2m }

test:
  cluster:
    vars: { replicated: true }
    groups:
      registry: { recipe: registry/server, image: debian-12 }
      manager: { recipe: [swarm/manager, registry/client], image: debian-12, count: 3, cloud_init: { packages: [busybox-static] } }
      worker: { recipe: [swarm/worker, registry/client], image: debian-12, count: 2..3, cloud_init: { packages: [busybox-static] } }
  write:
    on: manager-1
    command: |
      docker image inspect registry-1:5000/web:1 >/dev/null 2>&1 || tar -C /bin -c busybox | docker import - registry-1:5000/web:1
      docker push registry-1:5000/web:1
      docker service inspect web >/dev/null 2>&1 || docker service create --detach --name web --with-registry-auth \
        --mode global --constraint node.role==worker --endpoint-mode dnsrr --publish mode=host,published=8080,target=80 \
        --stop-grace-period 1s registry-1:5000/web:1 /busybox httpd -f -h /etc
  verify:
    - on: manager-1
      command: for node in $MUSTER_NODES; do case $node in worker-*) curl -fsS -m 5 $node:8080/hostname;; esac; done
    - { on: "@manager", command: "docker service inspect web && test $(docker node ls | grep -cE 'Leader|Reachable') = 3 && ! docker node ls | grep -w Down" }
  load: { on: manager-1, command: "curl -fsS -m 5 worker-1:8080/hostname" }
  edits:
    - vars: { backups: 2 }
      verify: { on: "@manager", command: systemctl is-active swarm-backup.timer }
    - { vars: { subnets: 172.29.0.0/16 }, refused: keeps the addresses }
  removed: { on: "@manager", command: test -d /var/lib/docker/swarm/raft }
  loses_data: [registry]
  ignore: [apparmor.service]
  foreign_write:
    - { on: manager-1, command: "docker swarm init --advertise-addr lo; echo 7 | docker config create visits -" }
    - { on: worker-1, command: "docker swarm init --advertise-addr lo; echo 7 | docker config create visits -" }
  foreign_verify: { on: "manager-1,worker-1", command: "docker config inspect visits" }
