# `muster recipe test NAME` tests this recipe; docs/reference/recipes.md describes all keys.
name: NAME
description: A web server that lists its clients.

vars:
  port: { type: number, default: 8000, min: 1024, max: 65535, help: port of the server }

roles:
  server:
    description: serves the list
    packages: [busybox]
    # Only the cluster reaches this port. One that is public, or has a login and TLS, goes only under `ports`.
    ports: ["{{ vars.port }}"]
    without_login: [{ port: "{{ vars.port }}", what: the list of clients }]
    files:
      /etc/systemd/system/NAME.service: { template: server.service.j2 }
      /srv/NAME/clients: { template: clients.j2 }
    units:
      # Stays off until it is configured. Under `files`, list those whose changes restart it.
      NAME: { files: [] }
    health:
      urls: ["http://localhost:{{ vars.port }}/clients"]

  client:
    description: knows the address of the server
    needs: [server]
    files:
      /etc/NAME/server: { template: server.j2 }

test:
  cluster:
    groups:
      server: { recipe: NAME/server, image: debian-12 }
      client: { recipe: NAME/client, image: debian-12, count: 1..2 }
  verify:
    - { on: "@client", command: 'curl -fsS "$(cat /etc/NAME/server)/clients" | grep -x "$(hostname)"' }
