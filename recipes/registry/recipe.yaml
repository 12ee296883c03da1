name: registry
description: A private registry for container images, with TLS and a password, and a mirror of a public one.

systems:
  debian-12:
  debian-13:
  redhat: { refused: it uses Debian's packages and paths }

vars:
  port: { type: number, default: 5000, min: 1024, max: 65535, help: port of the registry and of the mirror }
  user: { type: text, default: cluster, pattern: "[a-z][a-z0-9_-]*", help: "the account for people and for machines outside the cluster" }

secrets:
  password: { bytes: 24, help: "password of that account, from which those of the clients are derived" }
  ca: { as: ca, help: signs the certificates of the registry and the mirror }

# Clients cannot pull with the former port or login.
together: [port, user, /etc/docker/registry/password]

roles:
  server:
    description: stores images
    vars:
      allow_delete: { type: bool, default: true, help: whether clients may delete images }
      cleanup: { type: text, default: "", pattern: "[A-Za-z0-9 ,.:*/~+-]*", help: "when the space of deleted images is freed, as in `Sun 03:00`" }
    data:
      images:
        paths: [/var/lib/docker-registry, /etc/docker/registry/htpasswd]
        find: |
          sed -n 's/^ *rootdirectory: *//p' /etc/docker/registry/config.yml 2>/dev/null | grep -vx /var/lib/docker-registry || true
        save: /usr/local/sbin/registry-index save
        copy: /var/lib/docker-registry
        exclude: ["/var/lib/docker-registry/docker/registry/v2/repositories*"]
        load: /usr/local/sbin/registry-index load
        verify: /usr/local/sbin/registry-index verify
        secrets: [password, ca]
    packages: [docker-registry, apache2-utils]
    ports: ["{{ vars.port }}"]
    files:
      /etc/docker/registry/config.yml: { template: server.yml.j2 }
      /etc/docker/registry/node.crt: { template: node.crt.j2 }
      /etc/docker/registry/node.key:
        { template: node.key.j2, mode: "0640", owner: "root:docker-registry", needed_by_data: false }
      /etc/docker/registry/password: { template: password.j2, mode: "0600", needed_by_data: false }
      /etc/docker/registry/clients: { template: clients.j2, mode: "0600", needed_by_data: false }
      /usr/local/sbin/registry-logins: { source: logins.sh, mode: "0755" }
      /usr/local/sbin/registry-index: { source: index.sh, mode: "0755" }
      /usr/local/lib/systemd/system/docker-registry.service.d/10-muster-restart.conf: { source: built-in/nfs/restart.conf }
    reload:
      - { name: registry-crashes, files: [/usr/local/lib/systemd/system/docker-registry.service.d/10-muster-restart.conf], command: systemctl daemon-reload }
      - name: registry-logins
        files: [/etc/docker/registry/clients, /etc/docker/registry/password, /usr/local/sbin/registry-logins]
        command: /usr/local/sbin/registry-logins {{ vars.user }}
        after: docker-registry
        on_remove: skip
    units:
      docker-registry:
        files: [/etc/docker/registry/config.yml, /etc/docker/registry/node.crt, /etc/docker/registry/password]
        before: /usr/local/sbin/registry-logins {{ vars.user }}
    features:
      cleanup:
        when: cleanup
        files:
          /usr/local/sbin/registry-cleanup: { source: cleanup.sh, mode: "0755" }
          /etc/systemd/system/registry-cleanup.service: { source: cleanup.service }
          /etc/systemd/system/registry-cleanup.timer: { template: cleanup.timer.j2 }
          /etc/systemd/system/docker-registry.service.d/cleanup.conf: { source: cleanup.conf }
        units:
          registry-cleanup.timer: { before: "systemd-analyze calendar {{ vars.cleanup | quote }}" }
    health: { ports: ["{{ vars.port }}"] }

  mirror:
    description: caches the images of a public registry
    data:
      # A mirror deletes old images.
      cache: { kind: disposable, paths: /var/lib/docker-registry }
    vars:
      upstream: { type: text, default: "https://registry-1.docker.io", pattern: "https?://\\S+", help: the public registry }
    packages: [docker-registry]
    ports: ["{{ vars.port }}"]
    without_login: [{ port: "{{ vars.port }}", what: pulling public images }]
    files:
      /etc/docker/registry/config.yml: { template: mirror.yml.j2 }
      /etc/docker/registry/node.crt: { template: node.crt.j2 }
      /etc/docker/registry/node.key: { template: node.key.j2, mode: "0640", owner: "root:docker-registry" }
      /etc/systemd/system/docker-registry.service.d/restart.conf: { source: restart.conf }
    units:
      docker-registry: { files: [/etc/docker/registry/config.yml, /etc/docker/registry/node.crt] }
    health: { ports: ["{{ vars.port }}"] }

  client:
    description: lets root push and pull with Docker, Podman and Skopeo
    data:
      logins: { kind: disposable, paths: /root/.docker/config.json }
    needs: [server]
    let:
      server: "{{ role_nodes('server')[0].name }}:{{ vars.port }}"
    files:
      "/etc/docker/certs.d/{{ let.server }}/ca.crt": { template: ca.crt.j2 }
      /root/.docker/config.json: { template: login.json.j2, mode: "0600", needed_by_data: false }

  mirror-client:
    description: lets Docker pull public images through the mirror
    needs: [mirror]
    let:
      mirror: "{{ role_nodes('mirror')[0].name }}:{{ vars.port }}"
    files:
      "/etc/docker/certs.d/{{ let.mirror }}/ca.crt": { template: ca.crt.j2 }
      /etc/systemd/system/docker.service.d/registry-mirror.conf: { template: docker-mirror.conf.j2 }

test:
  cluster:
    groups:
      registry: { recipe: registry/server, image: debian-12 }
      client: { recipe: registry/client, image: debian-12, count: 2..3, cloud_init: { packages: [skopeo] } }
  write:
    on: client-1
    command: |
      tar -C /etc -cf /tmp/layer.tar os-release
      skopeo copy tarball:/tmp/layer.tar docker://registry-1:5000/kept:1
  verify:
    on: "@client"
    command: |
      registry=$(cut -d '"' -f 4 /root/.docker/config.json)
      skopeo copy docker://$registry/kept:1 dir:/tmp/pulled
      skopeo inspect --no-creds docker://$registry/kept:1 2>&1 | grep -i 'authentication required'
  load:
    on: client-1
    command: skopeo inspect docker://$(cut -d '"' -f 4 /root/.docker/config.json)/kept:1
  backup:
    write: &push
      on: client-1
      command: |
        for _ in 1 2 3 4 5; do
          head -c 100000 /dev/urandom > /tmp/content
          tar -C /tmp -cf /tmp/busy.tar content
          skopeo copy tarball:/tmp/busy.tar docker://registry-1:5000/lab/busy:latest
        done
    load: *push
    verify:
      on: client-2
      command: |
        skopeo copy docker://registry-1:5000/lab/busy:latest dir:/tmp/busy
        ! skopeo inspect docker://registry-1:5000/later:1
    change:
      on: client-1
      command: |
        skopeo copy docker://registry-1:5000/kept:1 docker://registry-1:5000/later:1
        skopeo delete docker://registry-1:5000/kept:1
  edits:
    - vars: { cleanup: "Sun 03:00" }
      verify: { on: registry-1, command: systemctl is-active registry-cleanup.timer }
    - vars: { port: 5001, user: builder, allow_delete: false }
      interrupts: true # the registry restarts
      verify:
        - on: registry-1
          command: |
            cd /etc/docker/registry
            htpasswd -vi htpasswd builder < password
            ! grep ^cluster: htpasswd
        - on: client-1
          command: |
            skopeo copy tarball:/tmp/layer.tar docker://registry-1:5001/spare:1
            skopeo delete docker://registry-1:5001/spare:1 2>&1 | grep -i unsupported
      undone:
        - { on: registry-1, command: "! grep ^builder: /etc/docker/registry/htpasswd" }
        - { on: client-1, command: "skopeo delete docker://registry-1:5000/spare:1" }
  removed: { on: registry-1, command: test -d /var/lib/docker-registry/docker/registry/v2/repositories/kept }
  loses_data: [registry]
  foreign_write:
    - on: registry-1
      command: |
        echo '{ version: 0.1, storage: { filesystem: { rootdirectory: /var/lib/docker-registry } }, http: { addr: ":5000" } }' > /etc/docker/registry/config.yml
        systemctl restart docker-registry
    - on: client-1
      command: |
        tar -C /etc -cf /tmp/layer.tar os-release
        skopeo copy --dest-tls-verify=false tarball:/tmp/layer.tar docker://registry-1:5000/shop:1
        echo unused | skopeo login --tls-verify=false --authfile /root/.docker/config.json --username shop --password-stdin registry-1:5000
  foreign_verify: { on: client-1, command: "skopeo inspect --tls-verify=false docker://registry-1:5000/shop:1" }
