name: logs
description: Keeps copies of the journals on one node, for `muster logs --journal`.

systems:
  debian-12:
  debian-13:
  ubuntu-24.04: { tested: false }
  redhat: { refused: it uses Debian's packages and paths }

secrets:
  ca: { as: ca, help: the server and its clients authenticate each other with its certificates }

files:
  /etc/muster/logs/ca.crt: { template: ca.crt.j2 }
  /etc/muster/logs/node.crt: { template: node.crt.j2 }

roles:
  server:
    description: stores the journals of the clients in /var/log/muster-logs, also after they are gone
    vars:
      logs_size_mb: { type: number, default: 4096, min: 64, help: space for all journals; the node with the most loses its oldest entries }
    data:
      # A copy of a journal that is being written can be read, as after a power cut.
      journals: { paths: /var/log/muster-logs }
    check: { source: check.sh }
    packages: [socat, systemd-journal-remote]
    internal_ports: [19532]
    files:
      /etc/muster/logs/node.key: { template: node.key.j2, mode: "0600", owner: systemd-journal-remote, needed_by_data: false }
      /etc/muster/logs/clients: { template: clients.j2 }
      /etc/muster/logs/receive: { source: receive.sh, mode: "0755" }
      /etc/systemd/system/muster-logs-server.service: { template: server.service.j2 }
    units:
      muster-logs-server: { files: [/etc/muster/logs/node.crt, /etc/muster/logs/receive] }
    health: { command: "ss -Hltn sport = :19532 | grep -q ." }

  client:
    description: sends its journal to the first server, and continues where that has stopped
    needs: [server]
    packages: [socat]
    files:
      /etc/muster/logs/node.key: { template: node.key.j2, mode: "0600" }
      /etc/muster/logs/connect: { source: connect.sh, mode: "0755" }
      /etc/muster/logs/send: { source: send.sh, mode: "0755" }
      /etc/systemd/system/muster-logs-client.service: { template: client.service.j2 }
    units:
      muster-logs-client: { files: [/etc/muster/logs/node.crt, /etc/muster/logs/connect, /etc/muster/logs/send] }

test:
  cluster:
    groups:
      store: { recipe: logs/server, image: debian-12 }
      web: { recipe: logs/client, image: debian-12, count: 2..3 }
  write: { on: web-1, command: logger kept for later }
  verify:
    - { on: store-1, command: "journalctl --directory=/var/log/muster-logs/web-1 --grep='kept for later'" }
    - { on: store-1, command: "for node in $MUSTER_NODES; do case $node in web-*) ls /var/log/muster-logs/$node/*.journal ;; esac; done" }
  edits:
    - vars: { logs_size_mb: 256 }
      verify: { on: store-1, command: systemctl show --property=Environment muster-logs-server | grep =256 }
  removed: { on: store-1, command: "journalctl --directory=/var/log/muster-logs/web-1 --grep='kept for later'" }
  loses_data: [store]
  foreign_write: { on: store-1, command: "mkdir -p /var/log/muster-logs/old; echo 7 >/var/log/muster-logs/old/1.journal" }
  foreign_verify: { on: store-1, command: "grep -x 7 /var/log/muster-logs/old/1.journal" }
