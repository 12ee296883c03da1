#!/bin/bash
# CQueue, Data Avenue, JupyterLab and map servers of GIS.lab answer through the proxy, and not directly.
# shellcheck disable=SC2016 # The nodes expand these.
cat > cluster.yaml <<'END'
cluster: applications
vars:
  cqueue/needs_token: false
  spark/prefix: /lab
  proxy/routes:
    - { host: front-1, group: queue, port: 8080 }
    - { host: front-1, path: /dataavenue, group: avenue, port: 8080, login: false }
    - { host: front-1, path: /lab, group: lab, port: 8888, login: false }
    - { host: front-1, path: /maps, strip: true, group: client, port: 91, check: /hostname }
groups:
  front: { recipe: proxy/server, image: debian-12 }
  queue: { recipe: [proxy/backend, cqueue/master], image: debian-12 }
  avenue: { recipe: [proxy/backend, dataavenue/server], image: debian-12 }
  lab: { recipe: [proxy/backend, spark/master, spark/jupyter], image: debian-12 }
  server: { recipe: gislab/server, image: debian-12 }
  client:
    recipe: [proxy/backend, gislab/client]
    image: debian-12
    vars: { admit: [server] }
    cloud_init: { packages: [busybox], runcmd: [systemd-run busybox httpd -f -p 91 -h /etc] }
END
muster ca create proxy
muster up
on avenue-1 'cat /etc/dataavenue/headers' | muster exec front-1 -- sh -c 'cat > /root/avenue'
on lab-1 'echo "Authorization: token $(cat /etc/jupyter/token)"' | muster exec front-1 -- sh -c 'cat > /root/jupyter'
on front-1 'echo "user = admin:$(cat /etc/caddy/admin-password)" > /root/login'
get() { muster exec front-1 --no-stdin -- curl -si --max-time 20 --cacert /etc/caddy/tls/ca.pem "https://front-1$1" "${@:2}"; }

task='{"type": "local", "cmd": ["true"]}'
expect 'HTTP/2 401' get /task --data "$task"
expect '"task_' get /task --data "$task" -K /root/login
expect '"https://front-1/dataavenue/aliases/' get /dataavenue/rest/aliases -H @/root/avenue -H 'X-URI: s3://avenue-1:80/bucket/file' --json '{}'
expect 'HTTP/2 403' get /lab/api/kernelspecs
expect python3 get /lab/api/kernelspecs -H @/root/jupyter
expect 'HTTP/1.1 101' get /lab/api/events/subscribe -H @/root/jupyter --http1.1 --max-time 3 -H 'Origin: https://front-1' \
    -H 'Connection: Upgrade' -H 'Upgrade: websocket' -H 'Sec-WebSocket-Version: 13' -H 'Sec-WebSocket-Key: MDEyMzQ1Njc4OWFiY2RlZg=='
eventually '^client-1$' get /maps/hostname -K /root/login
expect '^client-1$' on server-1 'curl -sS client-1:91/hostname'

expect_closed server-1 queue-1 8080
expect_closed server-1 avenue-1 8080
expect_closed server-1 lab-1 8888
expect_closed queue-1 client-1 91
muster down --yes
