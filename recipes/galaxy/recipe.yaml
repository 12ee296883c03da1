name: galaxy
description: Galaxy, the server for scientific workflows, with workers that run its jobs from Muster's task queue.

systems:
  debian-12: { values: { libmagic: libmagic1, docker: [docker.io] } }
  debian-13: { values: { libmagic: libmagic1t64, docker: [docker.io, docker-cli] } }
  ubuntu-22.04: { tested: false }
  ubuntu: { tested: false, values: { libmagic: libmagic1t64, docker: [docker.io] } }
  redhat: { refused: it uses Debian's packages and paths }

vars:
  containers: { type: bool, default: false, help: "whether tools run in their containers, and all jobs with limits; workers then need `galaxy/docker`" }

secrets:
  password: { bytes: 24, help: password of the administrator when the account is created }
  id_secret: { bytes: 24, as: hex, help: Galaxy encodes its identifiers with it }
  setup_key: { bytes: 24, help: key of the API with which that account is created }
  client_key: { as: ssh-key, help: authenticates workers that mount the data }
  host_key: { as: ssh-key, help: authenticates the server to them }

cloud_init:
  users: [{ name: galaxy, system: true, homedir: /var/lib/galaxy, no_create_home: true }]

# Jobs fail on a worker that disagrees with the server about these.
together: [containers, /etc/galaxy/host_key, /etc/galaxy/authorized_keys]
check: { source: check.sh }

roles:
  server:
    description: the web interface, the database, the data and the task queue
    data:
      histories:
        <<: &dumped
          paths: [/var/lib/galaxy, /srv/galaxy, /etc/galaxy/galaxy.yml]
          save: /etc/galaxy/dump save {{ let.database }}
          load: /etc/galaxy/dump load {{ let.database }}
          verify: /etc/galaxy/dump verify {{ let.database }}
          secrets: [password, id_secret]
        copy: [/srv/galaxy/shared, /var/lib/galaxy/config]
        # Galaxy refuses to start with datasets and an empty database.
        live: true
    vars:
      version: &version
        type: text
        default: 26.1.1
        pattern: "[0-9][0-9a-z.]*"
        help: version of Galaxy
        irreversible: another version of Galaxy may migrate the database
      migrate: &migrate { type: bool, default: false, help: whether another release of Galaxy may convert the database }
      admin: &admin { type: text, default: admin@example.org, pattern: "[A-Za-z0-9._+-]+@[A-Za-z0-9.-]+", help: the administrator's login }
      postgresql: &postgresql
        type: bool
        default: false
        help: whether the database is PostgreSQL on the same node instead of SQLite
        irreversible: Galaxy stores new work in another database
      jobs:
        type: mapping
        default: {}
        help: "with `containers`, the limits of jobs whose tools name none, and their retries"
        keys:
          cpus: { type: number, default: 1, min: 1 }
          memory_mb: { type: number, default: 1024, min: 64 }
          timeout_s: { type: number, default: 0, min: 0, help: 0 for no limit }
          retries: { type: number, default: 2, min: 0, max: 100 }
          retry_codes: { type: list, items: { type: number, min: 1, max: 255 }, default: [125, 137], help: the exit codes after which a job runs again }
          network: { type: text, default: none, pattern: "[A-Za-z0-9_.-]+", help: "the network of the containers, such as `bridge`" }
    let: &let
      database: "{{ 'postgresql' if vars.postgresql else 'sqlite' }}"
    starts: "{{ ['postgresql'] if vars.postgresql else [] }}"
    packages: &packages
      '{{ ["python-is-python3", "git", "bzip2", system.libmagic, "netbase", "openssh-server"] + (["postgresql"] if vars.postgresql else []) }}'
    pip: &pip
      /opt/galaxy: ["galaxy=={{ vars.version }}{{ '\npsycopg[binary]' if vars.postgresql }}"]
    ports: [8080]
    internal_ports: [2051, 7377]
    without_tls: [{ port: 8080, what: Galaxy }]
    files:
      /etc/galaxy/galaxy.yml: { template: galaxy.yml.j2, mode: "0640", owner: "root:galaxy" }
      /etc/galaxy/admin.json: { template: admin.json.j2, mode: "0600" }
      /etc/galaxy/tool_conf.xml: { source: tool_conf.xml }
      /etc/galaxy/count_lines.xml: { source: count_lines.xml }
      /etc/galaxy/python/muster_runner.py: { source: runner.py }
      /etc/galaxy/create-admin: { source: create_admin.py, mode: "0755" }
      /etc/galaxy/dump: { source: dump.sh, mode: "0755" }
      /etc/galaxy/sshd_config: { source: sshd_config }
      /etc/galaxy/host_key: { template: host_key.j2, mode: "0600", needed_by_data: false }
      /etc/galaxy/authorized_keys: { template: authorized_keys.j2 }
      /usr/local/bin/galaxy-run: { source: run.py, mode: "0755" }
      /usr/local/bin/galaxy-queue: { source: queue.sh, mode: "0755" }
      /etc/systemd/system/galaxy.service: { template: galaxy.service.j2 }
      /etc/systemd/system/galaxy-queue.service: { template: queue.service.j2 }
      /etc/systemd/system/galaxy-sftp.service: { source: sftp.service }
    features:
      containers:
        when: containers
        files:
          /etc/galaxy/python/muster_limits.py: { source: limits.py }
      postgresql:
        when: postgresql
        files:
          /etc/galaxy/postgresql-dump: { source: postgresql-dump.sh, mode: "0755" }
          /etc/galaxy/prepare-database: { source: database.sh, mode: "0755", needed_by_data: true }
          /etc/systemd/system/galaxy.service.d/database.conf: { source: database.conf, needed_by_data: true }
          /usr/local/lib/systemd/system/postgresql@.service.d/10-muster-restart.conf: { source: postgresql.conf }
        reload:
          - { name: galaxy-crashes, files: [/usr/local/lib/systemd/system/postgresql@.service.d/10-muster-restart.conf], command: systemctl daemon-reload }
    units:
      galaxy-queue:
      galaxy-sftp: { files: [/etc/galaxy/sshd_config, /etc/galaxy/host_key] }
      galaxy:
        files: [/etc/galaxy/galaxy.yml, /etc/galaxy/tool_conf.xml, /etc/galaxy/python/muster_runner.py]
        before: install -d -o galaxy -g galaxy /srv/galaxy/shared /srv/galaxy/shared/tools
    reload:
      # `once` creates the first one.
      - name: galaxy-admin
        files: [/etc/galaxy/admin.json]
        command: |
          [ -e /etc/galaxy/curl.conf ] || exit 0
          curl --fail --silent --retry 500 --retry-delay 1 --retry-all-errors localhost:8080/api/version && /etc/galaxy/create-admin
    once:
      admin: { command: /etc/galaxy/create-admin }
    publish:
      # A token is shown only once.
      access:
        command: |
          umask 077
          if [ ! -s /var/lib/galaxy/workers.json ]; then
            galaxy-queue operator rm workers --yes >/dev/null 2>&1 || true
            galaxy-queue operator add workers --role work --json > /var/lib/galaxy/workers.json
          fi
          cat /var/lib/galaxy/workers.json
    health: { ports: [2051, 7377], urls: ["http://localhost:8080/api/version"], timeout: 10m }

  worker:
    description: runs jobs, with the server's data mounted
    data:
      mount_point: { kind: disposable, paths: /srv/galaxy/shared }
    needs: [server]
    packages: [sshfs]
    files:
      /etc/galaxy/access.json: { template: access.json.j2, mode: "0640", owner: "root:galaxy" }
      /etc/galaxy/client_key: { template: client_key.j2, mode: "0600" }
      /etc/galaxy/known_hosts: { template: known_hosts.j2 }
      /etc/galaxy/worker: { template: worker.sh.j2, mode: "0755" }
      /etc/systemd/system/galaxy-data.service: { template: data.service.j2 }
      /etc/systemd/system/galaxy-worker.service: { source: worker.service }
      /etc/galaxy/mount-point: { source: built-in/nfs/mount-point.sh, mode: "0755" }
      /etc/galaxy/place.sh: { source: built-in/nfs/place.sh }
    reload:
      - { name: galaxy-mount-point, files: [/etc/galaxy/mount-point], command: /etc/galaxy/mount-point galaxy /srv/galaxy/shared, on_remove: skip }
    on_remove: |
      systemctl stop galaxy-data 2>/dev/null || true
      chattr -i /srv/galaxy/shared/. 2>/dev/null || true
      rm -f /var/lib/muster/galaxy-mount-point
    units:
      galaxy-data: { files: [/etc/galaxy/client_key, /etc/galaxy/known_hosts] }
      galaxy-worker: { files: [/etc/galaxy/access.json, /etc/galaxy/worker], timeout: 1h }
    hooks:
      # The worker finishes its running jobs, and takes no others.
      drain: { command: systemctl stop galaxy-worker, timeout: 1h }
      resume: { command: systemctl start galaxy-worker }
    health: { command: timeout 5 stat --file-system /srv/galaxy/shared/tools, for: 2s, timeout: 2m }

  docker:
    description: Docker for the tools of a worker, with root's logins to registries
    optional: true
    data:
      engine: { kind: disposable, find: "[ ! -e /run/docker.pid ] || docker ps --quiet | sed 's/^/the running container /'" }
    starts: [containerd, docker.socket, docker]
    packages: "{{ system.docker }}"
    disks: [/var/lib/docker]
    files:
      /usr/local/bin/galaxy-docker: { source: docker.sh, mode: "0755" }
      /etc/systemd/system/galaxy-worker.service.d/docker.conf: { source: docker.conf }
    units:
      docker:
    reload:
      - name: galaxy-logins
        files: ["{{ '/root/.docker/config.json' if 'registry/client' in group.recipes else '/usr/local/bin/galaxy-docker' }}"]
        command: galaxy-docker copy-logins

  editor:
    description: a second Galaxy for editing workflows, with the server's tools and the login of the proxy
    optional: true
    needs: [server]
    data:
      workflows: *dumped
    vars:
      version: *version
      migrate: *migrate
      admin: *admin
      postgresql: *postgresql
      prefix: { type: text, default: /galaxy, pattern: "(/[A-Za-z0-9_-]+)*", help: the path of its route in the proxy }
    let: *let
    starts: "{{ ['postgresql'] if vars.postgresql else [] }}"
    packages: *packages
    pip: *pip
    cloud_init: { packages: [sshfs] }
    ports: [8080]
    without_login: [{ port: 8080, what: "the editor of Galaxy, as any user" }]
    files:
      /etc/galaxy/galaxy.yml: { template: editor.yml.j2, mode: "0640", owner: "root:galaxy" }
      /etc/galaxy/tool_conf.xml: { source: tool_conf.xml }
      /etc/galaxy/count_lines.xml: { source: count_lines.xml }
      /etc/galaxy/dump: { source: dump.sh, mode: "0755" }
      /etc/galaxy/python/muster_editor.py: { source: editor.py }
      /etc/galaxy/client_key: { template: client_key.j2, mode: "0600" }
      /etc/galaxy/known_hosts: { template: known_hosts.j2 }
      /etc/systemd/system/galaxy-data.service: { template: data.service.j2 }
      /etc/systemd/system/galaxy.service: { template: galaxy.service.j2 }
      /etc/galaxy/mount-point: { source: built-in/nfs/mount-point.sh, mode: "0755" }
      /etc/galaxy/place.sh: { source: built-in/nfs/place.sh }
    reload:
      - { name: galaxy-mount-point, files: [/etc/galaxy/mount-point], command: /etc/galaxy/mount-point galaxy /srv/galaxy/shared/tools, on_remove: skip }
    on_remove: |
      systemctl stop galaxy-data 2>/dev/null || true
      chattr -i /srv/galaxy/shared/tools/. 2>/dev/null || true
      rm -f /var/lib/muster/galaxy-mount-point
    features:
      postgresql:
        when: postgresql
        files:
          /etc/galaxy/postgresql-dump: { source: postgresql-dump.sh, mode: "0755" }
          /etc/galaxy/prepare-database: { source: database.sh, mode: "0755", needed_by_data: true }
          /etc/systemd/system/galaxy.service.d/database.conf: { source: database.conf, needed_by_data: true }
          /usr/local/lib/systemd/system/postgresql@.service.d/10-muster-restart.conf: { source: postgresql.conf }
        reload:
          - { name: galaxy-crashes, files: [/usr/local/lib/systemd/system/postgresql@.service.d/10-muster-restart.conf], command: systemctl daemon-reload }
    units:
      galaxy-data: { files: [/etc/galaxy/client_key, /etc/galaxy/known_hosts] }
      galaxy: { files: [/etc/galaxy/galaxy.yml, /etc/galaxy/tool_conf.xml, /etc/galaxy/python/muster_editor.py] }
    health:
      urls: ["http://localhost:8080{{ vars.prefix }}/api/version"]
      command: mountpoint /srv/galaxy/shared/tools && timeout 5 stat --file-system /srv/galaxy/shared/tools
      timeout: 10m

test:
  cluster:
    vars: { galaxy/postgresql: true, galaxy/containers: true, galaxy/jobs: { memory_mb: 256 } }
    groups:
      # The packages of examples/site.yaml, so that both use the same large image.
      galaxy: { recipe: [galaxy/server, monitoring/node], image: debian-12, cloud_init: { packages: [nftables, sshfs] } }
      worker: { recipe: [galaxy/docker, galaxy/worker], image: debian-12, count: 1..2 }
  write:
    on: galaxy-1
    timeout: 5m
    command: |
      seq 3 | galaxy-run count_lines
      curl -K /etc/galaxy/curl.conf 'localhost:8080/api/datasets?order=create_time-asc' |
        python -c 'import json, sys; print(json.load(sys.stdin)[0]["id"])' > /root/uploaded
      sync
  verify:
    - { on: galaxy-1, command: "galaxy-run count_lines $(cat /root/uploaded) | grep '^3 lines, counted on worker-'", timeout: 5m }
    - { on: galaxy-1, command: "test $(galaxy-queue task workers | grep -c ' worker-') = $(($(echo $MUSTER_NODES | wc -w) - 1))", timeout: 2m }
  load: { on: galaxy-1, command: "galaxy-run count_lines $(cat /root/uploaded) | grep '^3 lines'", timeout: 5m }
  backup:
    # The restored machine lacks /root/uploaded.
    write: { on: galaxy-1, command: cp /root/uploaded /srv/galaxy/shared/uploaded }
    verify: { on: galaxy-1, command: cp /srv/galaxy/shared/uploaded /root/uploaded }
  edits:
    - vars: { admin: second@example.org }
      interrupts: true # Galaxy restarts
      verify: { on: galaxy-1, command: "test -s /etc/galaxy/admin-password && curl -K /etc/galaxy/curl.conf localhost:8080/api/users/current | grep second@" }
    - { vars: { postgresql: false }, refused: are not converted }
    - { vars: { version: 26.2.0 }, refused: "set `migrate: true`" }
  removed: { on: galaxy-1, command: find /srv/galaxy/shared/datasets -type f | grep . }
  ignore:
    # Of packages that other software may use.
    - apparmor.service
    - logrotate.timer
    - sysstat-collect.timer
    - sysstat-summary.timer
    - sysstat.service
    - uuidd.service
    # The kept data needs them.
    - /etc/galaxy/admin.json
    - /etc/galaxy/galaxy.yml
    - /etc/galaxy/prepare-database
    - /etc/systemd/system/galaxy.service.d/database.conf
  loses_data: [galaxy]
  foreign_write: { on: galaxy-1, command: "install -D /etc/os-release /srv/galaxy/shared/datasets/dataset_1.dat" }
  foreign_verify: { on: galaxy-1, command: "cmp /etc/os-release /srv/galaxy/shared/datasets/dataset_1.dat" }
