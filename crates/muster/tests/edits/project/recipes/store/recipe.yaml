name: store
description: Keeps the only copy of some rows, and has an option.

vars:
  cleanup: { type: text, default: "", help: when old rows are deleted }

data:
  rows: { paths: /srv/rows }

files:
  /etc/cron.d/store: { template: cleanup.j2, when: cleanup }

cloud_init:
  runcmd: [mkdir -p /srv/rows]
