name: vault
description: Nodes that share a key.
vars:
  motto: { type: text, default: hush, pattern: "[a-z]+", help: one word }
secrets:
  key: { bytes: 24, as: text, help: what nodes know each other by }
files:
  /etc/vault/key: { template: key.j2, mode: "0600" }
reload:
  - { name: note, files: [/etc/vault/key], command: "cat /etc/vault/key; date +%s%N >> /etc/vault/taken" }
health: { command: test -s /etc/vault/taken }
hooks: { drain: { command: "true" } }
roles:
  head: { description: Keeps it., ports: [7000] }
  guest: { needs: [head] }
