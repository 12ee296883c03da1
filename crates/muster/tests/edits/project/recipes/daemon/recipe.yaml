name: daemon
description: Runs a unit that answers without a login.

vars:
  port: { type: number, default: 7200, help: where it listens }

ports: ["{{ vars.port }}"]
without_login: [{ port: "{{ vars.port }}", what: an empty page }]

files:
  /etc/systemd/system/model-daemon.service: { template: unit.j2 }

units:
  model-daemon: {}

health: { ports: ["{{ vars.port }}"], timeout: 20s }
