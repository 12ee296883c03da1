name: proxy
description: Caddy in front of web applications, with TLS, logins and load balancing.

systems:
  debian-12:
  debian-13:
  redhat: { refused: it uses Debian's packages and paths }

vars:
  routes:
    type: list
    default: []
    help: "what is served, as in `[{host: galaxy.example.org, group: galaxy, port: 8080}]`; set it for the whole cluster"
    items:
      type: mapping
      keys:
        host: { type: text, pattern: "[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?", help: the host name or IPv4 address that clients use }
        path: { type: text, default: "", pattern: "(/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)*/?", help: "only this path and those below it, as in `/api`" }
        strip: { type: bool, default: false, help: whether the application gets requests without `path` }
        group: { type: group, help: the nodes of the application }
        service: { type: text, default: "", pattern: "[a-z0-9_-]*", help: only those of them on which this service is ready }
        port: { type: number, min: 1, max: 65535, help: the port of the application }
        check: { type: text, default: "", pattern: "(/[A-Za-z0-9._~/?=&%-]*)?", help: a path of the application that healthy nodes answer with 2xx }
        sticky: { type: bool, default: false, help: whether a cookie keeps each browser on one node }
        login: { type: bool, default: true, help: whether the proxy asks for a password }
        users: { type: list, items: { type: text }, default: [], help: the logins that are admitted; by default all }
        upstream_ca: { type: text, default: "", pattern: "(/[A-Za-z0-9._:/-]+)?", help: "if the application speaks TLS, the file on the proxy with its CA" }
        direct: { type: bool, default: false, help: "whether other machines may also reach the port without the proxy; for a port of a recipe, those that `admit` names" }

secrets:
  password: { bytes: 24, help: password of the login `admin` }

roles:
  server:
    description: serves the routes by HTTPS
    vars:
      ca: { type: text, default: proxy, help: the CA of `muster ca ls` that signs the certificate unless `acme` is set }
      acme: { type: text, default: "", pattern: "(https://[A-Za-z0-9._:/-]+)?", help: the directory URL of an ACME server; setting it accepts that server's terms }
      acme_email: { type: text, default: "", pattern: "([A-Za-z0-9._+-]+@[A-Za-z0-9.-]+)?", help: the contact of the ACME account }
      acme_ca: { type: text, default: "", pattern: "(/[A-Za-z0-9._:/-]+)?", help: the file on the proxy with the CA of a private ACME server }
      http_port: { type: number, default: 80, min: 1, max: 65535, help: port for redirections and challenges of ACME }
      https_port: { type: number, default: 443, min: 1, max: 65535, help: port of the routes }
      logins:
        type: list
        default: []
        help: "accounts besides `admin`, as in `[{name: eva, secret: eva_password}]`"
        items:
          type: mapping
          keys:
            name: { type: text, pattern: "[a-z0-9][a-z0-9._@+-]*", help: the login name in lower case }
            secret: { type: text, default: "", help: the secret of the cluster file that has the password }
            hash: { type: text, default: "", pattern: "(\\$2[aby]\\$[0-9]{2}\\$[A-Za-z0-9./]{53})?", help: or its hash from `htpasswd -nB` }
    data:
      sites:
        kind: disposable
        find: test ! -e /etc/caddy/Caddyfile || package_has_file caddy /etc/caddy/Caddyfile || echo the sites in /etc/caddy/Caddyfile
    packages: [caddy, apache2-utils, curl]
    ports: ["{{ vars.http_port }}", "{{ vars.https_port }}"]
    admit: [{ port: ["{{ vars.http_port }}", "{{ vars.https_port }}"], from: everybody }]
    without_login:
      - { port: "{{ vars.http_port }}", what: redirections to HTTPS }
      - port: "{{ vars.https_port }}"
        what: >-
          {% for route in vars.routes if not route.login %}{{ route.host }}{{ route.path }}{{
          ", for which the proxy leaves the login to the application" if loop.last else ", " }}{% endfor %}
    certificates: '{{ {} if vars.acme else {"proxy": {"ca": vars.ca, "path": "/etc/caddy/tls", "owner": "caddy",
      "names": vars.routes | map(attribute="host") | list, "reload": "systemctl try-reload-or-restart caddy"} } }}'
    files:
      /etc/caddy/Caddyfile: { template: Caddyfile.j2 }
      /etc/caddy/admin-password: { template: password.j2, mode: "0600" }
      /etc/caddy/write-logins: { template: logins.sh.j2, mode: "0700" }
      /etc/caddy/rotation: { source: rotation.sh, mode: "0755" }
      /etc/systemd/system/caddy.service.d/drained.conf: { source: drained.conf }
      /usr/local/lib/systemd/system/caddy.service.d/10-muster-restart.conf: { source: built-in/nfs/restart.conf }
      /etc/caddy/routes: { template: routes.j2 }
      /etc/caddy/watch-routes: { source: watch-routes.sh, mode: "0755" }
      /etc/systemd/system/proxy-routes.service: { source: routes.service }
      /etc/systemd/system/proxy-connections.service: { source: connections.service }
    check: { source: check-server.sh }
    on_remove: rm -f /run/proxy-drained*
    reload:
      - name: proxy-connections
        files: [/etc/systemd/system/proxy-connections.service]
        command: systemctl daemon-reload && systemctl enable --quiet --now proxy-connections
      - { name: proxy-crashes, files: [/usr/local/lib/systemd/system/caddy.service.d/10-muster-restart.conf], command: systemctl daemon-reload }
    units:
      proxy-routes: { files: [/etc/caddy/watch-routes] }
      caddy: { files: [/etc/caddy/Caddyfile, /etc/caddy/write-logins], before: /etc/caddy/write-logins, on_change: reload }
    health:
      # The handshake fails until there is a certificate for the name. The proxy answers this path itself.
      command: |
        for host in {{ vars.routes | map(attribute="host") | map("lower") | unique | join(" ") }}; do
          curl --silent --insecure --noproxy '*' --max-time 5 --output /dev/null \
            --connect-to "::127.0.0.1:{{ vars.https_port }}" "https://$host/.well-known/proxy-ready" && continue
          echo "no certificate is served for $host: $(journalctl --unit=caddy --output=cat --grep='"error"' --lines=1)"
          exit 1
        done
      timeout: 2m

  backend:
    description: closes the ports of its group's routes to all machines except the proxies
    optional: true
    vars:
      close: { type: list, items: { type: number, min: 1, max: 65535 }, default: [], help: further ports to close for TCP and UDP }
      admit: { type: list, items: { type: group }, default: [], help: groups that may reach the closed ports directly }
    let:
      own_routes: "{{ vars.routes | selectattr('group', 'eq', group.name) | list }}"
      closed_ports: "{{ let.own_routes | rejectattr('direct') | map(attribute='port') | list + vars.close }}"
      # Hooks and checks also run on nodes that still wait for this configuration, and so for its scripts.
      rotation: test ! -e /etc/caddy/rotation || /etc/caddy/rotation
    packages: [nftables]
    closes: "{{ let.closed_ports }}"
    check: { source: check-backend.sh }
    files:
      /etc/muster/proxy/backend.nft: { template: backend.nft.j2 }
      /etc/muster/proxy/rules: { source: built-in/baseline/rules.sh, mode: "0755" }
      /etc/systemd/system/proxy-backend.service: { source: backend.service }
      /etc/systemd/system/nftables.service.d/proxy-backend.conf: { source: built-in/baseline/nftables.conf }
    units:
      # A restart would open the ports for a moment.
      proxy-backend: { on_change: reload }
    reload:
      - name: proxy-backend
        files: [/etc/muster/proxy/backend.nft]
        command: /etc/muster/proxy/rules load inet muster_proxy < /etc/muster/proxy/backend.nft
      - { name: proxy-nftables, files: [/etc/systemd/system/nftables.service.d/proxy-backend.conf], command: systemctl daemon-reload }
    hooks:
      drain: { on: server, each: true, command: "{{ let.rotation }} out {{ node.name }}" }
      resume: &back { on: server, each: true, command: "{{ let.rotation }} in {{ node.name }}" }
      left: *back
    health:
      command: |
        nft list table inet muster_proxy >/dev/null || exit
        test ! -e /etc/muster/proxy/rules || /etc/muster/proxy/rules verify inet muster_proxy

test:
  cluster:
    vars:
      routes:
        - { host: front-1, group: web, port: 8000, check: /hostname }
        - { host: front-1, path: /public, strip: true, group: web, port: 8000, login: false }
    groups:
      front: { recipe: proxy/server, image: debian-12 }
      web:
        recipe: proxy/backend
        image: debian-12
        count: 2..3
        files:
          /etc/systemd/system/web.service: |
            [Service]
            ExecStart=/bin/busybox httpd -f -p 8000 -h /etc
            [Install]
            WantedBy=multi-user.target
        cloud_init: { packages: [busybox], runcmd: [systemctl enable --now web] }
  verify:
    - on: front-1
      command: |
        get() { echo "user = admin:$(cat /etc/caddy/admin-password)" | curl -fsS -K - --cacert /etc/caddy/tls/ca.pem "https://front-1$1"; }
        for round in 1 2 3 4 5 6; do get /hostname; done | sort -u > /tmp/served
        printf '%s\n' $MUSTER_NODES | grep web | sort | diff - /tmp/served
    - { on: front-1, command: "curl -si --cacert /etc/caddy/tls/ca.pem https://front-1/hostname | grep '^HTTP/2 401'" }
    - { on: web-2, command: "for verb in start reload stop; do systemctl $verb nftables && nft list table inet muster_proxy || exit; done" }
    - { on: web-1, command: "curl -fsS web-1:8000/hostname; curl -sS web-2:8000/hostname 2>&1 | grep 'Failed to connect'" }
  load: { on: front-1, command: "curl -fsS --cacert /etc/caddy/tls/ca.pem https://front-1/public/hostname" }
  edits:
    - vars:
        routes:
          - { host: front-1, group: web, port: 8000, check: /hostname }
          - { host: front-1, path: /public, strip: true, group: web, port: 8000, login: false }
          - { host: front-1, path: /public/admin, group: web, port: 8001 }
        close: [8002]
      verify:
        - { on: front-1, command: "grep front-1/public/admin /run/muster/warnings/proxy-routes" }
        - on: front-1
          command: for path in 'admin;x' ';x/admin' 'a/..;/admin'; do curl -ksi "https://front-1/public/$path" | grep '^HTTP/2 400' || exit; done
        - { on: "@web", command: "nft list table inet muster_proxy | grep 8002" }
      undone:
        - { on: front-1, command: "! test -s /run/muster/warnings/proxy-routes" }
        - { on: "@web", command: "! nft list table inet muster_proxy | grep 8002" }
  removed:
    - { on: "@web", command: "! nft list table inet muster_proxy" }
    - { on: front-1, command: "grep -x 0 /proc/sys/net/ipv4/tcp_migrate_req" }
  foreign_write: { on: front-1, command: "echo ':8081' >> /etc/caddy/Caddyfile" }
  foreign_verify: { on: front-1, command: "grep -x :8081 /etc/caddy/Caddyfile" }
