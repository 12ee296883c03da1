name: memcached
description: A cache in memory. Clients get the list of servers in /etc/memcached-servers.

systems:
  debian-12:
  debian-13:
  redhat: { refused: it uses Debian's paths }

vars:
  port: { type: number, default: 11211, min: 1024, max: 65535, help: where the servers listen }

# Clients have one port for all servers.
together: [port]

roles:
  server:
    description: runs memcached
    vars:
      memory_mb: { type: number, default: 64, min: 2, help: memory for the cached items }
    let:
      addresses: [127.0.0.1, "{{ node.address }}"]
    data:
      items: { kind: disposable, find: "! pidof -q memcached || echo a running memcached" }
    packages: [memcached]
    internal_ports: ["{{ vars.port }}"]
    without_login: [{ port: "{{ vars.port }}", what: reading and changing all cached items }]
    files:
      /etc/memcached.conf: { template: memcached.conf.j2 }
    units:
      memcached: { files: [/etc/memcached.conf] }
    health: { ports: ["{{ vars.port }}"] }

  client:
    description: gets the addresses of the current servers
    needs: [server]
    files:
      /etc/memcached-servers: { template: servers.j2 }

test:
  cluster:
    groups:
      cache: { recipe: memcached/server, image: debian-12, count: 1..2 }
      app: { recipe: memcached/client, image: debian-12 }
  verify:
    on: app-1
    command: |
      test $(wc -l < /etc/memcached-servers) = $(echo $MUSTER_NODES | grep -o cache- | wc -l)
      for server in $(cat /etc/memcached-servers); do
        printf 'set key 0 0 5\r\nvalue\r\nget key\r\nquit\r\n' | curl -sS -m 5 telnet://$server | grep ^value
      done
  work_start:
    on: app-1
    command: printf 'set session 0 0 4\r\nopen\r\nquit\r\n' | curl -sS -m 5 telnet://$(head -n 1 /etc/memcached-servers) | grep STORED
  work_verify:
    on: app-1
    command: printf 'get session\r\nquit\r\n' | curl -sS -m 5 telnet://$(head -n 1 /etc/memcached-servers) | grep ^open
  edits:
    - vars: { port: 11311, memory_mb: 32 }
      interrupts: true # a restart empties the cache
      verify:
        on: app-1
        command: printf 'stats settings\r\nquit\r\n' | curl -sS -m 5 telnet://cache-1:11311 | grep 'maxbytes 33554432'
      undone:
        on: app-1
        command: printf 'stats settings\r\nquit\r\n' | curl -sS -m 5 telnet://cache-1:11211 | grep 'maxbytes 67108864'
    - { name: privileged-port, vars: { port: 80 }, refused: "1024" }
  removed: { on: cache-1, command: "! pidof memcached" }
  foreign_write: { on: cache-1, command: "printf 'set visits 0 0 1\\r\\n7\\r\\nquit\\r\\n' | curl -sS telnet://127.0.0.1:11211 | grep STORED" }
  foreign_verify: { on: cache-1, command: "printf 'get visits\\r\\nquit\\r\\n' | curl -sS telnet://127.0.0.1:11211 | grep ^7" }
