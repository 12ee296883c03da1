name: monitoring
description: Prometheus with an exporter on each node, Alertmanager and Grafana; targets, alerts and dashboards follow the cluster file.

systems:
  debian-12:
    values: { server: [prometheus, curl], exporter: [prometheus-node-exporter], alerts: [prometheus-alertmanager, curl], is_debian: true }
  debian-13:
  ubuntu-24.04: { tested: false }
  ubuntu-26.04: { tested: false }
  # These systems always have curl, from one of two packages that conflict.
  rocky-9: &epel
    tested: false
    values:
      server: [epel-release, prometheus]
      exporter: [epel-release, node-exporter]
      alerts: [epel-release, alertmanager]
      is_debian: false
  rocky-10: *epel
  redhat: { refused: it has the names of packages only for versions 9 and 10 of Rocky Linux and its relatives }

secrets:
  ca: { as: ca, help: Prometheus and the exporters authenticate each other with its certificates }

files:
  /etc/prometheus/tls/ca.crt: { template: ca.crt.j2 }
  /etc/prometheus/tls/node.crt: { template: node.crt.j2 }
  /etc/prometheus/tls/node.key: { template: node.key.j2, mode: "0640", owner: "root:prometheus", needed_by_data: false }

# Nodes with different CAs refuse each other.
together: [/etc/prometheus/tls/ca.crt]

roles:
  server:
    description: collects the metrics, evaluates alerts, and shows the dashboard
    data:
      # Prometheus deletes those that are older than `retention`.
      measurements:
        paths: /var/lib/prometheus/metrics2
        find: sed -n 's/^ARGS=.*--storage.tsdb.path[= ]\([^ "]*\).*/\1/p' /etc/default/prometheus 2>/dev/null || true
        no_backup: a copy of a running Prometheus is not consistent, and its interface for snapshots is off
    vars:
      interval: &interval { type: text, default: 15s, pattern: "[0-9]+[sm]", help: time between two measurements }
      retention: { type: text, default: 15d, pattern: "[0-9]+[hdwy]", help: how long measurements are kept }
      alertmanagers: { type: list, items: { type: text }, default: [], help: "where alerts are sent, as HOST:PORT" }
      url: &url { type: text, default: "", pattern: "(https?://[A-Za-z0-9._:/-]+)?", help: its address behind a proxy that strips the path }
    packages: "{{ system.server }}"
    ports: [9090]
    without_login: [{ port: 9090, what: all measurements and alerts of Prometheus }]
    files:
      /etc/default/prometheus: { template: prometheus.default.j2 }
      /etc/prometheus/prometheus.yml: { template: prometheus.yml.j2, validate: 'promtool check config --syntax-only "$MUSTER_FILE"' }
      /etc/prometheus/nodes.yml: { template: nodes.yml.j2 }
      /etc/prometheus/rules/cluster.yml: { template: alerts.yml.j2 }
      /etc/prometheus/consoles/cluster.html: { source: cluster.html }
      /usr/local/sbin/prometheus-rules: { source: rules.sh, mode: "0755" }
      /etc/systemd/system/prometheus-rules.path: { source: rules.path }
      /etc/systemd/system/prometheus-rules.service: { source: rules.service }
    check: { source: check.sh }
    units:
      # Prometheus notices changes of nodes.yml by itself.
      prometheus: { files: [/etc/default/prometheus, /etc/prometheus/prometheus.yml] }
      prometheus-rules.path: { before: /usr/local/sbin/prometheus-rules load }
    ensure:
      # Debian installs it along with Prometheus, and starts it without TLS.
      prometheus-unrequested-exporter:
        test: >-
          [ -e /etc/prometheus/exporter.yml ] || ! systemctl is-enabled --quiet prometheus-node-exporter ||
          [ -z "$(apt-mark showauto prometheus-node-exporter 2>/dev/null)" ]
        command: systemctl disable --now prometheus-node-exporter
    health:
      urls: ["http://localhost:9090/-/ready"]
      # The check also runs before a configuration has brought the script.
      command: test ! -e /usr/local/sbin/prometheus-rules || /usr/local/sbin/prometheus-rules verify
      timeout: 2m

  node:
    description: exports the metrics of its node to Prometheus only
    packages: "{{ system.exporter }}"
    internal_ports: [9100]
    files:
      /etc/default/prometheus-node-exporter: { source: exporter.default }
      /etc/prometheus/exporter.yml: { source: exporter.yml }
    units:
      prometheus-node-exporter: { files: [/etc/default/prometheus-node-exporter, /etc/prometheus/exporter.yml] }
    health: { ports: [9100] }

  alerts:
    description: Alertmanager, which sends the alerts by mail and to webhooks
    optional: true
    vars:
      webhooks: { type: list, items: { type: text }, default: [], help: "URLs, or names of secrets of the cluster file that contain one" }
      slack: { type: list, items: { type: text }, default: [], help: "the same for incoming webhooks of Slack, and of chats that accept its format" }
      mail:
        type: mapping
        default: {}
        help: "as in `{to: [ops@example.org], server: 'mail.example.org:587'}`"
        keys:
          to: { type: list, items: { type: text, pattern: "[^@\\s,]+@[^@\\s,]+" }, default: [], help: the recipients }
          from: { type: text, default: "", help: the sender; by default the first recipient }
          server: { type: text, default: "localhost:25", pattern: "\\S+:[0-9]+", help: "the SMTP server, as HOST:PORT" }
          tls: { type: bool, default: true, help: whether the server must offer STARTTLS }
          user: { type: text, default: "", help: the login at the server }
          secret: { type: text, default: "", help: the secret of the cluster file that has its password }
      group_wait: { type: text, default: 30s, pattern: "[0-9]+[sm]", help: how long alerts are collected for one message }
      repeat: { type: text, default: 12h, pattern: "[1-9][0-9]*[mhd]", help: when an alert that continues is sent again }
    data:
      settings:
        kind: disposable
        find: |
          file=/etc/prometheus/alertmanager.yml
          [ ! -e $file ] || package_has_file prometheus-alertmanager $file || echo the receivers in $file
    packages: "{{ system.alerts }}"
    internal_ports: [9093]
    without_login:
      - port: 9093
        what: "{{ 'reading, sending and silencing alerts' if role_nodes('server') | rejectattr('name', 'eq', node.name) | list }}"
    files:
      /etc/default/prometheus-alertmanager: { template: alertmanager.default.j2 }
      /etc/prometheus/alertmanager.yml:
        { template: alertmanager.yml.j2, mode: "0640", owner: "root:prometheus", needed_by_data: false, validate: 'amtool check-config "$MUSTER_FILE"' }
      # Outside the feature, so that a removed URL also leaves a node with `prune: false`.
      /etc/prometheus/webhooks: { template: webhooks.j2, mode: "0640", owner: "root:prometheus", needed_by_data: false }
    features:
      webhooks:
        when: webhooks
        files:
          /usr/local/sbin/prometheus-webhook: { source: webhook.sh, mode: "0755" }
          /etc/systemd/system/prometheus-webhook.socket: { source: webhook.socket }
          /etc/systemd/system/prometheus-webhook@.service: { source: webhook.service }
        units:
          prometheus-webhook.socket: { files: [/etc/systemd/system/prometheus-webhook@.service] }
    units:
      prometheus-alertmanager: { files: [/etc/default/prometheus-alertmanager, /etc/prometheus/alertmanager.yml] }
    health:
      urls: ["http://127.0.0.1:9093/-/ready"]
      # The alert about failed messages takes the same way as they do.
      command: |
        if grep -q :9193/ /etc/prometheus/alertmanager.yml; then systemctl is-active prometheus-webhook.socket || exit; fi
        mkdir -p /run/muster/warnings
        curl --silent --noproxy '*' --max-time 5 http://127.0.0.1:9093/metrics | awk '
          /^alertmanager_notifications_failed_total/ { failed += $NF }
          END { if (failed) print "Alertmanager has failed to send messages\n`journalctl -u prometheus-alertmanager` shows why; restart that unit afterwards" }
        ' > /run/muster/warnings/alerts

  usage:
    description: adds containers, services, tasks and certificates to the metrics of its node
    optional: true
    vars:
      certificate_files: { type: list, items: { type: text }, default: [], help: further certificates to watch; paths may have wildcards }
    packages: [python3, openssl]
    files:
      /usr/local/sbin/muster-usage: { source: usage.py, mode: "0755" }
      /etc/systemd/system/muster-usage.service: { template: usage.service.j2 }
    units:
      muster-usage: { files: [/usr/local/sbin/muster-usage] }
    health: { command: test -s /var/lib/prometheus/node-exporter/muster.prom }

  grafana:
    description: Grafana, on Debian and Ubuntu from its makers' repository, with the data source and two dashboards
    optional: true
    needs: [server]
    vars:
      interval: *interval
      grafana_url: *url
    data:
      dashboards:
        paths: /var/lib/grafana/grafana.db
        no_backup: a copy of the database of a running Grafana is not consistent, so export the dashboards that you have made
    packages: "{{ [] if system.is_debian else ['grafana'] }}"
    repositories:
      grafana:
        each: "{{ ['stable'] if system.is_debian else [] }}"
        source: "https://apt.grafana.com {{ item }} main"
        key: https://apt.grafana.com/gpg.key
        packages: [grafana]
    ports: [3000]
    without_tls: [{ port: 3000, what: Grafana }]
    files:
      /etc/grafana/muster.env: { template: grafana.env.j2, mode: "0600" }
      /etc/systemd/system/grafana-server.service.d/settings.conf: { template: grafana.conf.j2 }
      /etc/grafana/muster-host.sh: { source: built-in/host.sh }
      /etc/grafana/provisioning/datasources/muster.yaml: { template: datasources.yaml.j2 }
      /etc/grafana/provisioning/dashboards/muster.yaml: { source: dashboards.yaml }
      /etc/grafana/muster/nodes.json: { source: dashboards/nodes.json }
      /etc/grafana/muster/workloads.json: { source: dashboards/workloads.json }
    units:
      grafana-server: { files: [/etc/grafana/muster.env, /etc/grafana/provisioning/datasources/muster.yaml] }
    health:
      urls: ["http://127.0.0.1:3000/api/health", "http://{{ role_nodes('server')[0].url_host }}:9090/-/ready"]
      timeout: 5m

test:
  cluster:
    vars:
      monitoring/interval: 5s
      monitoring/group_wait: 1s
      monitoring/webhooks: ["http://127.0.0.1:8065/"]
      monitoring/mail: { to: [ops@example.org], server: "127.0.0.1:8025", tls: false }
    groups:
      monitor:
        recipe: [monitoring/server, monitoring/alerts, monitoring/node]
        image: debian-12
        cloud_init: { packages: [python3-aiosmtpd] }
        files:
          /root/receive.py: |
            # Sends an alert, and waits until it has arrived by mail and at the webhook.
            import http.server, queue, subprocess, uuid
            from aiosmtpd.controller import Controller
            name, mails, posts = "Test" + uuid.uuid4().hex[:8], queue.Queue(), []
            class Mail:
                async def handle_DATA(self, server, session, mail):
                    if name.encode() in mail.content: mails.put(mail.rcpt_tos)
                    return "250 OK"
            class Webhook(http.server.BaseHTTPRequestHandler):
                def do_POST(self):
                    posts.append(self.rfile.read(int(self.headers["Content-Length"])).decode())
                    self.send_response(200)
                    self.end_headers()
            Controller(Mail(), hostname="127.0.0.1", port=8025).start()
            webhook = http.server.HTTPServer(("127.0.0.1", 8065), Webhook)
            subprocess.run(["amtool", "--alertmanager.url=http://127.0.0.1:9093", "alert", "add", name], check=True)
            while name not in "".join(posts): webhook.handle_request()
            assert mails.get() == ["ops@example.org"]
      web: { recipe: [monitoring/node, monitoring/usage], image: debian-12, count: 2..3 }
  verify:
    - on: monitor-1
      command: |
        promtool query instant http://localhost:9090 'up{job="node"}' | sed -E 's/.*instance="([^"]*)".* => ([01]) .*/\1 \2/' | sort > /tmp/found
        printf '%s 1\n' $MUSTER_NODES | sort | diff - /tmp/found
    - { on: monitor-1, command: "curl -fsS localhost:9090/api/v1/rules | grep 'group=\\\\\"web' | grep -q NodeDown" }
    - { on: monitor-1, command: "curl -fsS localhost:9090/consoles/cluster.html | grep '<td>web-2</td><td>up</td>'" }
    - { on: web-1, command: "! curl -ks https://web-2:9100/metrics" }
    - { on: monitor-1, command: "curl -fsS localhost:9090/api/v1/alertmanagers | grep 127.0.0.1:9093 && python3 /root/receive.py" }
    - { on: monitor-1, command: "promtool query instant http://localhost:9090 'muster_usage_errors == 0' | grep web-2" }
  load: { on: monitor-1, command: "promtool query instant http://localhost:9090 up" }
  # Earlier measurements stay.
  work_start: { on: monitor-1, command: date +%s > /root/began }
  work_verify: { on: monitor-1, command: "promtool query instant --time=$(cat /root/began) http://localhost:9090 up | grep '=> 1'" }
  edits:
    - vars: { retention: 2y, interval: 4s, slack: ["http://127.0.0.1:8066/"] }
      interrupts: true # Prometheus restarts
      verify:
        - { on: monitor-1, command: "curl -fsS localhost:9090/api/v1/status/flags | grep 'retention.time\":\"2y'" }
        - { on: monitor-1, command: "curl -fsS localhost:9093/api/v2/status | grep slack_configs | grep -v ':806[56]'" }
  removed: { on: monitor-1, command: test -d /var/lib/prometheus/metrics2/wal }
  # Packages that Debian recommends enable them.
  ignore:
    - nvmefc-boot-connections.service
    - nvmf-autoconnect.service
    - prometheus-node-exporter-apt.timer
    - prometheus-node-exporter-ipmitool-sensor.timer
    - prometheus-node-exporter-mellanox-hca-temp.timer
    - prometheus-node-exporter-nvme.timer
    - prometheus-node-exporter-smartmon.timer
    - smartmontools.service
    - uuidd.socket
  foreign_write: { on: monitor-1, command: "promtool query instant http://localhost:9090 up | grep '=> 1'" }
  foreign_verify: { on: monitor-1, command: "promtool query instant http://localhost:9090 up | grep 'job=\"prometheus\"'" }
