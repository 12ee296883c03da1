#!/bin/bash
# Starts many recipes on one node. Their health checks ask the software.
cat > cluster.yaml <<'END'
cluster: many
vars:
  openvpn/port: 1194
  openvpn/ca: proxy
  proxy/routes: [{ host: n-1, group: n, port: 8080, login: false }]
groups:
  n:
    image: debian-12
    recipe:
      [proxy/backend, proxy/server, balancer, dataavenue/server, galera, gluster/server, memcached/server, openvpn, rabbitmq/node, swarm/manager]
END
muster ca create proxy
muster up
muster plan --detailed-exitcode
on n-1 'curl -fsS --cacert /etc/caddy/tls/ca.pem https://n-1/dataavenue/rest/version; echo text > /shared/file; mariadb app -e "SELECT 1"'
muster down --yes
