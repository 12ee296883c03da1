name: compose
description: Docker, and the applications of your own Compose files.

systems:
  debian-12: { values: { docker: [docker.io] } }
  debian-13: { values: { docker: [docker.io, docker-cli, docker-buildx] } }
  redhat: { refused: it uses Debian's packages and paths }

vars:
  projects:
    type: list
    items: { type: text, pattern: "(/[A-Za-z0-9._-]+)*/[a-z0-9][a-z0-9_-]*" }
    help: "the folders on the node that have a Compose file, as in `[/srv/shop]`; put them there with `files`"
  ports:
    type: list
    items: { type: number, min: 1, max: 65535 }
    default: []
    help: the published ports that the cluster and the networks under `admit` reach; all others listen only on 127.0.0.1

let:
  names: "{{ vars.projects | map('basename') | list }}"

data:
  volumes:
    folders: /var/lib/docker/volumes
    # The recipe would replace the containers of a project that it has not started, and use its volumes.
    find: |
      for folder in {{ vars.projects | join(" ") }}; do
        name=${folder##*/}
        [ ! -e /etc/muster-compose.json ] || [ ! -e "/var/lib/docker/muster-compose/$name" ] || continue
        ls -d /var/lib/docker/volumes/"$name"_* 2>/dev/null || true
        for label in "project=$name" "project.working_dir=$folder"; do
          [ ! -e /run/docker.pid ] || docker ps --all --filter "label=com.docker.compose.$label" | awk 'NR > 1 { print "the container " $NF }'
        done | sort -u
      done
    save: unshare --mount /usr/local/lib/muster-compose/volumes.py save
    load: unshare --mount /usr/local/lib/muster-compose/volumes.py load
    verify: /usr/local/lib/muster-compose/volumes.py verify
    owners: numbers

packages: "{{ system.docker + ['docker-compose', 'python3-yaml', 'rsync'] }}"
starts: [containerd, docker.socket, docker]
disks: [/var/lib/docker]
check: { source: check.sh }
without_login: [{ port: "{{ vars.ports }}", what: "{{ 'the published ports of containers' if vars.ports }}" }]

files:
  /etc/muster-compose.json: { template: settings.json.j2 }
  /usr/local/lib/muster-compose/engine.py: { source: engine.py }
  /usr/local/lib/muster-compose/projects.py: { source: projects.py, mode: "0755" }
  /usr/local/lib/muster-compose/volumes.py: { source: volumes.py, mode: "0755" }
  "/etc/systemd/system/compose-{{ item }}.service": { template: project.service.j2, each: "{{ let.names }}" }

units:
  docker:
  # Its files only make it wait for them. The reload applies them.
  "compose-{{ item | basename }}": { each: "{{ vars.projects }}", files: ["{{ item }}"], on_change: reload, timeout: 30m }

reload:
  - name: compose-{{ item | basename }}
    each: "{{ vars.projects }}"
    files: ["{{ item }}", /etc/muster-compose.json]
    command: /usr/local/lib/muster-compose/projects.py up {{ item | basename }}
    after: docker
    timeout: 30m
    on_remove: skip

health:
  command: /usr/local/lib/muster-compose/projects.py check
  for: 3s

test:
  cluster:
    vars: { projects: [/srv/shop], ports: [8080] }
    groups:
      host:
        recipe: compose
        image: debian-12
        count: 1..2
        packages: [busybox-static, curl]
        files:
          /srv/shop/Dockerfile: "FROM scratch\nENTRYPOINT [\"/busybox\"]\n"
          /srv/shop/compose.yaml: |
            services:
              web:
                build: .
                command: [httpd, -f, -h, /store]
                stop_grace_period: 0s
                ports: ["8080:80", "8081:80"]
                volumes: [/bin/busybox:/busybox:ro, store:/store]
                healthcheck: { test: [CMD, /busybox, nc, 127.0.0.1, "80", -e, /busybox, "true"], interval: 1s }
            volumes: { store: {} }
  write: { on: host-1, command: echo stored > /var/lib/docker/volumes/shop_store/_data/row }
  verify:
    - { on: host-1, command: "curl -fsS host-1:8080/row 127.0.0.1:8081/row && ss -Hltn sport 8081 | grep 127.0.0.1:8081" }
  load: { on: host-1, command: "curl -fsS host-1:8080/row" }
  backup:
    load: { on: host-1, command: "cd /var/lib/docker/volumes/shop_store/_data; date > time" }
    verify: { on: host-1, command: "! curl -fsS host-1:8080/later" }
    change: { on: host-1, command: "cd /var/lib/docker/volumes/shop_store/_data; mv row later" }
  edits:
    - vars: { ports: [8080, 8082] }
  removed: { on: host-1, command: test -s /var/lib/docker/volumes/shop_store/_data/row }
  loses_data: [host]
  ignore: [apparmor.service]
  foreign_write: { on: host-1, command: "docker volume create shop_store; echo 7 > /var/lib/docker/volumes/shop_store/_data/visits" }
  foreign_verify: { on: host-1, command: "grep 7 /var/lib/docker/volumes/shop_store/_data/visits" }
