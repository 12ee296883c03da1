name: monitoring
description: Prometheus with an exporter on each node; targets, alerts and a dashboard follow the cluster file.

systems:
  debian-12: { values: { server: [prometheus], exporter: [prometheus-node-exporter] } }
  debian-13:
  ubuntu-24.04: { tested: false }
  rocky-9:
    tested: false
    values:
      server: [epel-release, golang-github-prometheus]
      exporter: [epel-release, golang-github-prometheus-node-exporter]
  redhat: { refused: it has the names of packages only for version 9 of Rocky Linux and its relatives }

secrets:
  ca: { as: ca, help: Prometheus and the exporters authenticate each other with its certificates }

files:
  /etc/prometheus/tls/ca.crt: { template: ca.crt.j2 }
  /etc/prometheus/tls/node.crt: { template: node.crt.j2 }
  /etc/prometheus/tls/node.key: { template: node.key.j2, mode: "0640", owner: "root:prometheus" }

roles:
  server:
    description: collects the metrics, evaluates alerts, and shows the dashboard
    data:
      # Prometheus deletes those that are older than `retention`.
      measurements:
        paths: /var/lib/prometheus/metrics2
        find: sed -n 's/^ARGS=.*--storage.tsdb.path[= ]\([^ "]*\).*/\1/p' /etc/default/prometheus 2>/dev/null || true
    vars:
      interval: { type: text, default: 15s, pattern: "[0-9]+[sm]", help: time between two measurements }
      retention: { type: text, default: 15d, pattern: "[0-9]+[hdwy]", help: how long measurements are kept }
      alertmanagers: { type: list, items: { type: text }, default: [], help: "where alerts are sent, as HOST:PORT" }
    packages: "{{ system.server }}"
    ports: [9090]
    files:
      /etc/default/prometheus: { template: prometheus.default.j2 }
      /etc/prometheus/prometheus.yml: { template: prometheus.yml.j2 }
      /etc/prometheus/nodes.yml: { template: nodes.yml.j2 }
      /etc/prometheus/rules/cluster.yml: { template: alerts.yml.j2 }
      /etc/prometheus/consoles/cluster.html: { source: cluster.html }
    units:
      prometheus: { files: [/etc/default/prometheus, /etc/prometheus/prometheus.yml] }
    reload:
      # Prometheus notices changes of nodes.yml by itself.
      - name: prometheus-alerts
        files: [/etc/prometheus/rules/cluster.yml]
        command: curl -fs --retry 120 --retry-delay 1 --retry-all-errors localhost:9090/-/ready && systemctl reload prometheus
      # Debian installs it along with Prometheus, and starts it without TLS.
      - name: prometheus-unrequested-exporter
        files: [/etc/default/prometheus]
        command: >-
          [ -e /etc/prometheus/exporter.yml ] || [ -z "$(apt-mark showauto prometheus-node-exporter 2>/dev/null)" ] ||
          systemctl disable --now prometheus-node-exporter
    health: { urls: ["http://localhost:9090/-/ready"], timeout: 2m }

  node:
    description: exports the metrics of its node to Prometheus only
    packages: "{{ system.exporter }}"
    ports: [9100]
    files:
      /etc/default/prometheus-node-exporter: { source: exporter.default }
      /etc/prometheus/exporter.yml: { source: exporter.yml }
    units:
      prometheus-node-exporter: { files: [/etc/default/prometheus-node-exporter, /etc/prometheus/exporter.yml] }
    health: { ports: [9100] }

test:
  cluster:
    groups:
      monitor: { recipe: [monitoring/server, monitoring/node], image: debian-12 }
      web: { recipe: monitoring/node, image: debian-12, count: 2..3 }
  verify:
    - on: monitor-1
      command: |
        promtool query instant http://localhost:9090 'up{job="node"}' | sed -E 's/.*instance="([^"]*)".* => ([01]) .*/\1 \2/' | sort > /tmp/found
        printf '%s 1\n' $MUSTER_NODES | sort | diff - /tmp/found
    - { on: monitor-1, command: "curl -fsS localhost:9090/api/v1/rules | grep 'group=\\\\\"web' | grep -q NodeDown" }
    - { on: monitor-1, command: "curl -fsS localhost:9090/consoles/cluster.html | grep '<td>web-2</td><td>up</td>'" }
    - { on: web-1, command: "! curl -ks https://web-2:9100/metrics" }
  load: { on: monitor-1, command: "promtool query instant http://localhost:9090 up" }
  foreign_write: { on: monitor-1, command: "promtool query instant http://localhost:9090 up | grep '=> 1'" }
  foreign_verify: { on: monitor-1, command: "promtool query instant http://localhost:9090 up | grep 'job=\"prometheus\"'" }
