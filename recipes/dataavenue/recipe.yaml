name: dataavenue
description: The REST interface of Data Avenue, and S3 servers for it.

systems:
  debian-12:
  debian-13:
  redhat: { refused: it uses Debian's packages and paths }

secrets:
  access_key: { help: what clients of the interface send as X-Key }
  secret_key: { help: the secret key of the user `data:user` on all storage nodes }

roles:
  server:
    description: serves the interface on port 8080, and runs its transfers
    packages: [ca-certificates, curl, openssh-client]
    ports: [8080]
    without_tls: [{ port: 8080, what: Data Avenue }]
    files:
      /var/lib/dataavenue/muster/dataavenue/admin.key: { template: access_key.j2, mode: "0600" }
      /etc/dataavenue/headers: { template: headers.j2, mode: "0600" }
      /etc/systemd/system/dataavenue.service: { source: dataavenue.service }
    units:
      dataavenue: {}
    health: { urls: ["http://127.0.0.1:8080/dataavenue/rest/version"] }

  storage:
    description: an independent server of S3 and Swift on port 80, with one copy of its data in /srv/objects
    data:
      objects:
        paths: [/srv/objects, /etc/swift/object.ring.gz]
        no_backup: the databases of a running Swift cannot be copied consistently, so copy the buckets with a client of S3
    check: { source: check.sh }
    starts: [memcached]
    packages: [python3-swift, memcached]
    ports: [80]
    without_tls: [{ port: 80, what: the object storage }]
    disks: [/srv/objects]
    files:
      /etc/swift/swift.conf: { source: swift.conf }
      /etc/object-storage/secret_key: { template: secret_key.j2, mode: "0600" }
      /etc/object-storage/proxy.conf: { template: proxy.conf.j2, mode: "0600", owner: "daemon:daemon" }
      /etc/object-storage/run: { source: storage.py, mode: "0755" }
      /etc/systemd/system/object-storage.service: { source: storage.service }
    units:
      object-storage: { files: [/etc/object-storage/proxy.conf, /etc/object-storage/run] }
    health:
      urls: ["http://127.0.0.1/info"]
      command: bash -c 'true </dev/tcp/127.0.0.1/6200 </dev/tcp/127.0.0.1/6201 </dev/tcp/127.0.0.1/6202'
      timeout: 2m

test:
  write:
    on: server-1
    command: |
      ask() { curl -fsS -H @/etc/dataavenue/headers -H "X-URI: s3://storage-1:80/kept/$2" --data-binary "$3" localhost:8080/dataavenue/rest/$1; }
      ask directory '' '' || true
      ask file note stored
  verify:
    on: server-1
    command: |
      curl -fsS -H @/etc/dataavenue/headers -H 'X-URI: s3://storage-1:80/kept/note' localhost:8080/dataavenue/rest/file | grep stored
  loses_data: [storage]
  ignore: [/etc/object-storage/proxy.conf, /etc/object-storage/secret_key] # they have the key for the kept data
  removed: { on: storage-1, command: grep -rx stored /srv/objects }
  foreign_write: { on: storage-1, command: "install -D /etc/os-release /srv/objects/disk/objects/1.data" }
  foreign_verify: { on: storage-1, command: "cmp /etc/os-release /srv/objects/disk/objects/1.data" }
