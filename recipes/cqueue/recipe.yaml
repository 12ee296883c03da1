name: cqueue
description: A task queue with CQueue's REST interface. The master stores the tasks, workers run them in Docker containers.

systems:
  debian-12: { values: { docker: [docker.io] } }
  debian-13: { values: { docker: [docker.io, docker-cli] } }
  ubuntu: { tested: false, values: { docker: [docker.io] } }
  redhat: { refused: it uses Debian's packages and paths }

vars:
  port: { type: number, default: 8080, min: 1, max: 65535, help: port of the REST interface on the master }

secrets:
  broker_password: { bytes: 24, as: text, help: password of the master and the workers for RabbitMQ }
  results_password: { bytes: 24, as: text, help: password of the master and the workers for Redis }
  token: { bytes: 24, as: text, help: "what clients of the REST interface send as `Authorization: Bearer`; at least 16 characters" }

files:
  /etc/muster/cqueue.env: { template: cqueue.env.j2, mode: "0600" }

# Workers lose the broker when its passwords change.
together: [/etc/muster/cqueue.env]

roles:
  master:
    description: RabbitMQ with the tasks, Redis with their results, and the REST interface
    vars:
      retries: { type: number, default: 0, min: 0, max: 20, help: how often a failed task is repeated }
      needs_token: { type: bool, default: true, help: whether the REST interface asks for the token; behind a proxy with a login it need not }
    data:
      tasks:
        folders: /var/lib/rabbitmq/mnesia
        find: |
          base=$(sed -n 's/^\(RABBITMQ_\)\?MNESIA_\(BASE\|DIR\)=//p' /etc/rabbitmq/rabbitmq-env.conf 2>/dev/null | tr -d "\"'")
          for path in /var/lib/rabbitmq/mnesia $base; do [ -z "$(ls -A "$path" 2>/dev/null)" ] || echo "the queues and accounts in $path"; done
        no_backup: waiting tasks cannot be copied while the broker runs
      results:
        paths: /var/lib/redis
        find: |
          sed -n '\|^dir /var/lib/redis/*$|d; s/^dir /the folder of Redis, /p' /etc/redis/redis.conf 2>/dev/null || true
          redis-cli info keyspace 2>/dev/null | sed -n 's/^\(db[0-9]*\):.*/the database \1 of Redis/p; s/^NOAUTH.*/a Redis with a password/p'
        no_backup: results would not match the tasks after a restore, so clients have to store those that they need
    check: { source: check.sh }
    starts: [epmd.socket, epmd, rabbitmq-server, redis-server]
    packages: [rabbitmq-server, redis-server, curl]
    ports: ["{{ vars.port }}"]
    internal_ports: [5672, 6379]
    without_login:
      - { port: "{{ vars.port }}", what: "{{ 'running programs on all workers, and reading their results' if not vars.needs_token }}" }
      - { port: 4369, what: the names and ports of Erlang's nodes }
    without_tls:
      - { port: "{{ vars.port }}", what: "{{ 'the REST interface' if vars.needs_token }}" }
      - { port: [5672, 25672], what: RabbitMQ }
      - { port: 6379, what: Redis }
    files:
      /var/lib/cqueue-frontend/muster/serve.token: { template: token.j2, mode: "0600", needed_by_data: false }
      /etc/cqueue/headers: { template: headers.j2, mode: "0600", needed_by_data: false }
      /etc/rabbitmq/rabbitmq.conf: { template: rabbitmq.conf.j2, mode: "0640", owner: "root:rabbitmq" }
      /etc/rabbitmq/definitions.json: { template: definitions.json.j2, mode: "0640", owner: "root:rabbitmq" }
      /etc/redis/redis.conf: { template: redis.conf.j2, mode: "0640", owner: "root:redis" }
      /etc/systemd/system/cqueue-frontend.service: { template: units/frontend.service.j2 }
    reload:
      # RabbitMQ hangs for 90 seconds if it is stopped while it is starting, so wait for its start first.
      - name: rabbitmq
        files: [/etc/rabbitmq/rabbitmq.conf, /etc/rabbitmq/definitions.json]
        command: systemctl start rabbitmq-server; systemctl restart rabbitmq-server
      - { name: redis, files: [/etc/redis/redis.conf], command: systemctl restart redis-server }
      - name: frontend
        files: [/etc/systemd/system/cqueue-frontend.service, /etc/muster/cqueue.env, /var/lib/cqueue-frontend/muster/serve.token]
        command: systemctl daemon-reload && systemctl enable --quiet cqueue-frontend && systemctl restart cqueue-frontend
    health:
      ports: [5672, 6379]
      # Checks also run on a node that still waits for this configuration, and so for the file.
      command: >-
        test ! -e /etc/cqueue/headers ||
        curl -fsS -o /dev/null -m 5 --noproxy '*' -H @/etc/cqueue/headers http://{{ node.url_host }}:{{ vars.port }}/metrics
      timeout: 2m

  worker:
    description: runs tasks, each in a separate container or directly on the node
    needs: [master]
    vars:
      task_user: { type: text, default: cqueue, pattern: "[a-z_][a-z0-9_.-]*", help: the account of tasks that run outside of containers; the recipe creates only `cqueue` }
    check: { source: check-worker.sh }
    cloud_init:
      users: [{ name: cqueue, system: true, homedir: /var/lib/cqueue, shell: /usr/sbin/nologin }]
    starts: [containerd, docker.socket, docker]
    packages: "{{ system.docker }}"
    files:
      /etc/systemd/system/cqueue-worker.service: { template: units/worker.service.j2 }
    reload:
      - name: worker
        files: [/etc/systemd/system/cqueue-worker.service, /etc/muster/cqueue.env]
        command: systemctl daemon-reload && systemctl enable --quiet cqueue-worker && systemctl restart cqueue-worker
    hooks:
      # The worker finishes its running tasks, and returns those that it has not started.
      drain: { command: systemctl stop cqueue-worker, timeout: 1h }
      resume: { command: systemctl start cqueue-worker, timeout: 1m }
    health:
      command: systemctl is-active docker cqueue-worker
      timeout: 2m

test:
  write:
    on: master-1
    command: |
      # The earlier version of an upgrade has no token.
      echo "X-Test: yes" | cat - /etc/cqueue/headers 2>/dev/null | curl -fsS -H @- localhost:8080/task \
        -d '{"type": "local", "cmd": ["echo", "stored"]}' | grep -o 'task_[^"]*' > /root/task
  verify:
    - { on: master-1, command: 'curl -fs -H @/etc/cqueue/headers "localhost:808[0-1]/task/$(cat /root/task)/result" | grep stored' }
    - { on: master-1, command: 'curl -si "localhost:808[0-1]/metrics" | grep "^HTTP/1.1 401"' }
    # A task is not root, and cannot become root through Docker.
    - on: master-1
      command: |
        ask() { curl -fs -H @/etc/cqueue/headers "$@" || true; }
        task=$(ask -d '{"type": "local", "cmd": ["id", "-Gn"]}' "localhost:808[0-1]/task" | grep -o 'task_[^"]*')
        until ask "localhost:808[0-1]/task/$task" | grep -E 'SUCCESS|FAILURE'; do sleep 0.5; done
        ask "localhost:808[0-1]/task/$task/result" | grep -x cqueue
  loses_data: [master]
  edits:
    - vars: { port: 8081, retries: 2 }
      verify: { on: master-1, command: curl -fsS -H @/etc/cqueue/headers localhost:8081/metrics }
    - { vars: { port: 6379 }, refused: another program listens }
  removed: { on: master-1, command: grep -rq task_ /var/lib/redis }
  ignore: [apparmor.service, logrotate.timer, /etc/rabbitmq/definitions.json, /etc/rabbitmq/rabbitmq.conf, /etc/redis/redis.conf]
  foreign_write: { on: master-1, command: "redis-cli set visits 7" }
  foreign_verify: { on: master-1, command: "redis-cli get visits | grep -x 7" }
