name: gislab
description: A GIS.lab cluster with Serf membership. The server balances the load between the clients.

systems:
  debian-12:
  debian-13:

vars:
  domain: { type: text, default: gis.lab, pattern: "[a-z0-9.-]+", help: "the server's member name is `server.` followed by this domain" }
  port: { type: number, default: 7946, min: 1024, max: 65535, help: port for the communication between members }
  handlers:
    type: list
    default: []
    help: "additional event handlers, as in `[{on: 'query:load', run: uptime}]`"
    items:
      type: mapping
      keys:
        on: { type: text, pattern: "[^=]+", help: "event type in Serf's notation: `user:NAME`, `query:NAME`, `member-join`" }
        run: { type: text, help: shell command to run }

secrets:
  gossip_key: { bytes: 32, as: base64, help: key that encrypts the communication between members }

files:
  /etc/gislab/agent.json: { template: agent.json.j2, mode: "0600" }
  /etc/gislab/keyring.json: { template: keyring.json.j2, mode: "0600" }
  /etc/gislab/serf-agent.service: { source: serf-agent.service }
  /etc/gislab/bin/gislab-agent: { source: gislab-agent.sh, mode: "0755" }
  /etc/gislab/serf-command: { source: serf.sh, mode: "0755" }
cloud_init:
  # Without systemd, nothing else starts the agent after a reboot.
  bootcmd: ["test ! -x /etc/gislab/bin/gislab-agent || /etc/gislab/bin/gislab-agent boot"]
check: { source: check.sh }
starts: [serf-agent]
on_remove: { source: remove.sh }
reload:
  - name: serf-agent
    files:
      - /etc/gislab/agent.json
      - /etc/gislab/keyring.json
      - /etc/gislab/serf-agent.service
      - /etc/gislab/bin/gislab-agent
    command: /etc/gislab/bin/gislab-agent restart
internal_ports: ["{{ vars.port }}"]
health:
  command: /etc/gislab/bin/gislab-agent check
  timeout: 60s

# Members find each other only with the same port and key.
together: [port, /etc/gislab/keyring.json]

roles:
  server:
    description: load balancer for the clients that accept work
    vars:
      request_timeout: { type: text, default: 1h, pattern: "[1-9][0-9]{0,3}[sm]|[1-9][0-9]?h", help: how long a map server may take for a request }
    data:
      balancer:
        kind: disposable
        find: "! grep -qsE '^\\s*(frontend|backend|listen)' /etc/haproxy/haproxy.cfg || echo the proxies in /etc/haproxy/haproxy.cfg"
    without_login:
      - { port: [90, 91], what: "the map servers, if HAProxy is installed" }
      - { port: 1936, what: "the statistics of HAProxy, if it is installed" }
    files:
      /etc/gislab/haproxy.cfg.head: { template: haproxy.cfg.head.j2 }
      /etc/gislab/bin/gislab-balance: { source: gislab-balance.sh, mode: "0755" }
    reload:
      # An agent that is still starting runs it by itself.
      - name: gislab-balance
        files: [/etc/gislab/haproxy.cfg.head, /etc/gislab/bin/gislab-balance]
        command: "! /etc/gislab/bin/serf info >/dev/null 2>&1 || /etc/gislab/bin/gislab-balance </dev/null"

  client:
    description: machine that can be rebooted and shut down by events, reports the sessions of its users, and accepts work
    needs: [server]
    vars:
      worker: { type: bool, default: true, help: whether the load balancer sends work to this client }
      worker_memory_mb: { type: number, default: 0, min: 0, help: minimum memory for accepting work }
    without_login: [{ port: 91, what: "the map server, if one is installed" }]
    files:
      /etc/gislab/bin/gislab-power: { source: gislab-power.sh, mode: "0755" }
      /etc/gislab/bin/gislab-session: { source: gislab-session.sh, mode: "0755" }
      /etc/gislab/bin/gislab-work: { source: gislab-work.sh, mode: "0755" }
      /etc/lightdm/lightdm.conf.d/50-gislab.conf: { source: lightdm.conf }
      /etc/systemd/system/gislab-sessions.path: { source: sessions.path }
      /etc/systemd/system/gislab-sessions.service: { source: sessions.service }
    reload:
      - name: gislab-sessions
        files: [/etc/systemd/system/gislab-sessions.path]
        command: test ! -d /run/systemd/system || { systemctl daemon-reload && systemctl enable --quiet --now gislab-sessions.path && systemctl start gislab-sessions; }
    # A drain comes before the configuration, so the node may not have the script yet.
    hooks:
      drain: { command: test ! -e /etc/gislab/bin/gislab-work || /etc/gislab/bin/gislab-work drain }
      resume: { command: test ! -e /etc/gislab/bin/gislab-work || /etc/gislab/bin/gislab-work resume }
      when_idle: { command: /etc/gislab/bin/gislab-work when-idle }

test:
  verify:
    - { on: server-1, command: /etc/gislab/bin/serf members -status=alive | grep role=client }
    - { on: client-1, command: "setpriv --reuid=65534 /etc/gislab/bin/serf keys -list 2>&1 | grep 'requires authentication'" }
  edits:
    - vars: { port: 7947, handlers: [{ on: "query:word", run: echo answered }] }
      verify: { on: server-1, command: /etc/gislab/bin/serf query word | grep answered }
      undone: { on: server-1, command: "! /etc/gislab/bin/serf query word | grep answered" }
    - { vars: { port: 7374 }, refused: another program listens }
  foreign_write: { on: server-1, command: "mkdir -p /etc/haproxy; echo listen shop > /etc/haproxy/haproxy.cfg" }
  foreign_verify: { on: server-1, command: "grep -x 'listen shop' /etc/haproxy/haproxy.cfg" }
