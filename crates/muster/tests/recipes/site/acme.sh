#!/bin/bash
# pebble runs on the proxy's own node, and validates its challenge there.
cat > cluster.yaml <<'END'
cluster: acme
vars:
  acme: https://localhost:14000/dir
  acme_email: ops@lab.example
  acme_ca: /etc/pebble/tls/ca.pem
  routes: [{ host: www.lab.example, group: front, port: 8000, login: false, direct: true }]
groups:
  front:
    recipe: [proxy/server, monitoring/node, monitoring/usage]
    image: debian-12
    certificates:
      pebble: { ca: lab, path: /etc/pebble/tls, names: [localhost] }
    files:
      /etc/pebble/config.json: |
        { "pebble": { "listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000", "httpPort": 80, "tlsPort": 443,
          "certificate": "/etc/pebble/tls/cert.pem", "privateKey": "/etc/pebble/tls/key.pem" } }
    cloud_init:
      packages: [pebble]
      runcmd:
        - echo 127.0.0.1 www.lab.example >> /etc/hosts
        - systemd-run --unit=acme --setenv=PEBBLE_VA_NOSLEEP=1 pebble -config /etc/pebble/config.json
        - systemd-run python3 -m http.server --directory /etc 8000
        - curl -fsS --retry 60 --retry-delay 1 --retry-all-errors --cacert /etc/pebble/tls/ca.pem -o /root/issuer.pem https://localhost:15000/roots/0
END
muster ca create lab
muster up
eventually '^front-1$' on front-1 'curl -fsS --cacert /root/issuer.pem https://www.lab.example/hostname'
eventually 'certificate_end.*www.lab.example.crt' on front-1 'cat /var/lib/prometheus/node-exporter/muster.prom'
expect 'Nothing to do' muster plan
muster down --yes
