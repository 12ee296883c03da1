name: balancer
description: HAProxy and a name server that follow the services of the cluster.

systems:
  debian-12:
  debian-13:
  redhat: { refused: it uses Debian's packages and paths }

vars:
  dns_port: { type: number, default: 53, min: 1, max: 65535, help: port on which the names NAME.service are served }

data:
  # HAProxy is restarted with other options, and then also loads all files in `conf.d`.
  proxies:
    kind: disposable
    find: |
      for file in /etc/haproxy/*.cfg /etc/haproxy/conf.d/*.cfg; do
        if grep -Eqs '^[[:space:]]*(frontend|listen)[[:space:]]' "$file" && ! grep -qx '# Written by muster.' "$file"; then
          echo "the proxies in $file"
        fi
      done
check: { source: check.sh }
packages: [haproxy, dnsmasq-base]
ports: ["{{ vars.dns_port }}"]
without_login: [{ port: "{{ vars.dns_port }}", what: the addresses of services }]
admit: [{ port: "{{ vars.dns_port }}", from: everybody }]
files:
  /etc/haproxy/conf.d/00.defaults.cfg: { source: defaults.cfg }
  /etc/systemd/system/haproxy.service.d/services.conf: { source: services.conf }
  /etc/systemd/system/service-names.service: { template: names.service.j2 }
units:
  haproxy: { files: [/etc/haproxy/conf.d/00.defaults.cfg, /etc/systemd/system/haproxy.service.d/services.conf] }
  service-names: { files: [/etc/systemd/system/service-names.service] }
health: { command: systemctl is-active haproxy && systemctl is-active service-names }

test:
  cluster:
    groups:
      front: { recipe: balancer, image: debian-12 }
  verify: { on: front-1, command: "systemctl is-active haproxy && systemctl is-active service-names" }
  edits:
    - vars: { dns_port: 5353 }
      verify: { on: front-1, command: "ss -Hlnu sport = :5353 | grep ." }
    - { vars: { dns_port: 7374 }, refused: another program listens }
  foreign_write: { on: front-1, command: "{ echo listen shop; echo bind :8080; } >> /etc/haproxy/haproxy.cfg" }
  foreign_verify: { on: front-1, command: "! test -e /etc/systemd/system/haproxy.service.d/services.conf" }
