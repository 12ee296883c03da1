#!/bin/bash
# Paths, logins, the header with the user's name, services, failed nodes and a revoked certificate.
# shellcheck disable=SC2016 # The nodes expand these.
cat > cluster.yaml <<'END'
cluster: routes
secrets: { eva: "file:eva.password" }
vars:
  # The hash of `second`.
  logins: [{ name: eva, secret: eva }, { name: max, hash: "$2b$05$abcdefghijklmnopqrstuuKbPhTOR7Pvo59BRa0eQ090CMHpax.C6" }]
  routes:
    - { host: Front-1, group: web, port: 8000, check: /healthy }
    - { host: front-1, path: /public/, strip: true, group: web, port: 8000, login: false }
    - { host: front-1, path: /public/eva, strip: true, group: web, port: 8000, users: [eva] }
    - { host: front-1, path: /sticky, strip: true, group: web, port: 8000, sticky: true }
    - { host: tiles.example, path: /cgi-bin, group: web, service: tiles, port: 8001 }
groups:
  front: { recipe: proxy/server, image: debian-12 }
  web:
    recipe: proxy/backend
    image: debian-12
    count: 3
    files:
      /srv/healthy: "yes"
      /srv/cgi-bin/crash: { mode: "0755", content: "#!/bin/sh\necho once >> /tmp/crashes; kill $PPID" }
      /srv/cgi-bin/who:
        mode: "0755"
        content: |
          #!/bin/sh
          printf 'Content-Type: text/plain\r\n\r\n%s user=%s login=%s.\n' "$(hostname)" "$HTTP_REMOTEUSER" "$HTTP_AUTHORIZATION"
    cloud_init: { packages: [busybox], runcmd: [systemd-run --unit=web busybox httpd -f -p 8000 -h /srv] }
services:
  tiles: { command: busybox httpd -f -p 8001 -h /srv, nodes: "@web", check: { port: 8001 } }
END
echo "it's \$1 \"a\" ü" > eva.password
muster ca create proxy
muster up
echo "eva:$(cat eva.password)" | muster exec front-1 -- sh -c 'echo "Authorization: Basic $(head -c -1 | base64)" > /root/eva'
get() { muster exec front-1 --no-stdin -- curl -si --cacert /etc/caddy/tls/ca.pem --connect-to ::127.0.0.1: "$@"; }
served() { for _ in 1 2 3 4 5 6; do get "$@" | grep -o '^web-.' || echo failed; done | sort -u | xargs; }
who=https://front-1/cgi-bin/who

eventually '^web-1 web-2 web-3$' served -H @/root/eva $who
expect 'user=eva login=\.' get -H @/root/eva -H 'Remoteuser: admin' $who
expect 'user=max ' get -u max:second $who
expect 'HTTP/2 401' get -u eva:second $who
expect 'user= ' get -H 'Remoteuser: admin' https://front-1/public/cgi-bin/who
expect 'user=eva ' get -H @/root/eva https://front-1/public/eva/cgi-bin/who
expect 'HTTP/2 401' get -u max:second https://front-1/public/eva/cgi-bin/who
expect 'HTTP/2 401' get https://front-1/publicity
expect 'HTTP/2 400' get --path-as-is https://front-1/cgi-bin/%2e%2e/public/healthy
expect 'location: /public/' get https://front-1/public
expect 'Location: https://front-1/healthy' get http://front-1/healthy
expect 'HTTP/2 404' get https://tiles.example/other
expect 'HTTP/2 404' get -H 'Host: other.example' https://front-1/
expect '^web-.$' served -u max:second -b /root/cookies -c /root/cookies https://front-1/sticky/cgi-bin/who
expect_closed web-1 web-2 8000

muster node drain web-1
expect '^web-2 web-3$' served -u max:second -d posted $who
muster node reboot front-1 --yes
expect '^web-2 web-3$' served -u max:second $who
eventually 'sends no requests to web-1' muster status
on front-1 'systemd-run sh -c "sleep 1; systemctl kill -s STOP muster-agent; sleep 25; systemctl kill -s CONT muster-agent"'
sleep 2
refused 'has missed its resume hook' muster node resume web-1
eventually '1 of 1 back in service' muster node resume web-1
eventually '^web-1 web-2 web-3$' served -u max:second $who

# Connections that arrive during a reload are served.
on front-1 'for _ in $(seq 20); do systemctl reload caddy; done &
    while kill -0 $! 2>/dev/null; do
        curl -sS --fail-early --parallel --parallel-immediate -H "Connection: close" "http://front-1/[1-500]" || exit
    done'

# A request that ends its server's process is not repeated.
expect 'HTTP/2 502' get -u max:second https://front-1/cgi-bin/crash
[ "$(for node in web-1 web-2 web-3; do on $node 'cat /tmp/crashes || true'; done 2>/dev/null)" = once ]

sed '/public.eva/d; /tiles.example/d' cluster.yaml > fewer.yaml
refused 'everybody can use front-1/public/eva/ without a login' muster up fewer.yaml
expect 'can reach port 8001 without the proxy' muster plan fewer.yaml

for node in web-2 web-3; do
    muster service move tiles $node
    eventually "^$node\$" served -u max:second https://tiles.example/cgi-bin/who
done
expect_closed web-1 web-3 8001

on web-1 'rm /srv/healthy'
eventually '^web-2 web-3$' served -u max:second $who
on web-2 'systemctl stop web'
expect '^web-3$' served -u max:second $who

# Requests wait while the only node restarts its application.
on web-3 'systemctl stop web; systemd-run sh -c "sleep 3; exec busybox httpd -f -p 8000 -h /srv"'
on web-1 'systemctl stop web'
expect '^4$' on front-1 'for _ in 1 2 3 4; do curl -sk https://front-1/public/cgi-bin/who & sleep 0.5; done | grep -c ^web-3'

serial() { on front-1 'openssl s_client -connect 127.0.0.1:443 </dev/null 2>/dev/null | openssl x509 -noout -serial'; }
before=$(serial)
muster ca revoke proxy tiles.example --yes
[ "$(serial)" != "$before" ]

on web-3 'nft delete table inet muster_proxy'
sed -i 's/^vars:/&\n  https_port: 8443/' cluster.yaml
muster up
expect_closed web-1 web-3 8000
expect 'Location: https://front-1:8443/healthy' get http://front-1/healthy
muster down --yes
