name: rabbitmq
description: A RabbitMQ cluster whose quorum queues have a replica on every node.

systems:
  debian-12:
  debian-13:
  redhat: { refused: it uses Debian's packages and paths }

vars:
  user: { type: text, default: app, pattern: "[a-z][a-z0-9_-]*", help: "the first user, an administrator" }

secrets:
  password: { bytes: 24, help: password of that user when the cluster is founded }
  cookie: { bytes: 32, help: authenticates the nodes to each other }

roles:
  node:
    description: a member of the cluster
    data:
      queues:
        kind: replicated
        folders: /var/lib/rabbitmq/mnesia
        find: |
          base=$(sed -n 's/^\(RABBITMQ_\)\?MNESIA_\(BASE\|DIR\)=//p' /etc/rabbitmq/rabbitmq-env.conf 2>/dev/null | tr -d "\"'")
          for path in /var/lib/rabbitmq/mnesia $base; do [ -z "$(ls -A "$path" 2>/dev/null)" ] || echo "the queues and accounts in $path"; done
        no_backup: messages cannot be copied while the broker runs, and `rabbitmqctl export_definitions` saves only users and queues
    one_at_a_time: true
    check: { source: check.sh }
    starts: [epmd.socket, epmd, rabbitmq-server]
    packages: [rabbitmq-server]
    ports: [5672, 15672]
    internal_ports: [4369, 25672]
    without_login: [{ port: 4369, what: the names and ports of Erlang's nodes }]
    without_tls: [{ port: [5672, 15672, 25672], what: RabbitMQ }]
    files:
      /etc/rabbitmq/rabbitmq.conf: { template: rabbitmq.conf.j2, mode: "0640", owner: "root:rabbitmq" }
      # Read only at a node's first start, so that a change of members restarts no node.
      /etc/rabbitmq/conf.d/members.conf: { template: members.conf.j2 }
      /etc/rabbitmq/wait-for-peers: { source: wait-for-peers.sh, mode: "0755" }
      /etc/systemd/system/rabbitmq-server.service.d/peers.conf: { source: unit.conf }
      /etc/rabbitmq/enabled_plugins: { source: enabled_plugins }
      /etc/rabbitmq/curl.conf: { template: curl.conf.j2, mode: "0600" }
      /var/lib/rabbitmq/.erlang.cookie: { template: cookie.j2, mode: "0400", owner: "rabbitmq:rabbitmq" }
    units:
      rabbitmq-server: { files: [/etc/rabbitmq/rabbitmq.conf, /etc/rabbitmq/enabled_plugins] }
    hooks:
      join: { command: "rm -f /etc/rabbitmq/conf.d/muster-founder.conf; rabbitmq-queues --quiet grow rabbit@$(hostname -s) all" }
      # Moves leaders and clients to the other nodes, if any stay.
      drain: { command: '[ "$MUSTER_REASON" = shutdown ] || rabbitmq-upgrade --quiet drain' }
      resume: { command: rabbitmq-upgrade --quiet revive }
      leave: { command: systemctl stop rabbitmq-server }
      left:
        on: node
        # The others need up to a minute to notice that a lost machine is gone.
        command: |
          while rabbitmqctl --quiet eval 'rabbit_nodes:all().' | grep -qE "rabbit@{{ node.name }}[]',]"; do
            rabbitmqctl --quiet forget_cluster_node rabbit@{{ node.name }} || sleep 3
          done
        timeout: 3m
    health: { ports: [5672, 15672], timeout: 5m }
    cluster_health:
      command: |
        running=$(rabbitmqctl --quiet eval 'length(rabbit_nodes:all_running()).')
        echo "$running of {{ role_nodes('node') | length }} RabbitMQ nodes"
        test "$running" = {{ role_nodes('node') | length }}

test:
  cluster:
    groups:
      mq: { recipe: rabbitmq/node, image: debian-12, count: 3..4 }
  write:
    on: mq-1
    command: |
      api="curl -K /etc/rabbitmq/curl.conf localhost:15672/api"
      for queue in kept load; do $api/queues/%2F/$queue -X PUT -d '{"durable": true, "arguments": {"x-queue-type": "quorum"}}'; done
      $api/exchanges/%2F/amq.default/publish -d '{"routing_key": "kept", "payload": "stored", "payload_encoding": "string", "properties": {}}'
  verify:
    - on: mq-2
      command: |
        curl -K /etc/rabbitmq/curl.conf localhost:15672/api/queues/%2F/kept/get -d '{"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}' | grep stored
    - { on: mq-2, command: "test $(rabbitmq-queues --quiet quorum_status kept | grep -cE 'leader|follower') = $(echo $MUSTER_NODES | wc -w)" }
    # A member that was not forgotten would count against the majority.
    - { on: mq-2, command: "test $(rabbitmqctl --quiet eval 'length(rabbit_nodes:all()).') = $(echo $MUSTER_NODES | wc -w)" }
  load:
    on: mq-1
    command: |
      curl -K /etc/rabbitmq/curl.conf --max-time 60 localhost:15672/api/exchanges/%2F/amq.default/publish \
        -d '{"routing_key": "load", "payload": "load", "payload_encoding": "string", "properties": {}}' | grep '"routed":true'
  edits:
    - { vars: { user: shop }, refused: create it first }
  removed: { on: "@mq", command: grep -rq stored /var/lib/rabbitmq/mnesia }
  ignore: [logrotate.timer, /etc/rabbitmq/curl.conf, /etc/rabbitmq/rabbitmq.conf, /var/lib/rabbitmq/.erlang.cookie]
  foreign_write: { on: mq-1, command: "systemctl start rabbitmq-server; rabbitmqctl add_vhost shop", timeout: 5m }
  foreign_verify: { on: mq-1, command: "rabbitmqctl list_vhosts | grep -x shop" }
