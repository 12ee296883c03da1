#!/bin/bash
# `vpn` is added to a cluster with a service, at first in vain, and removed while a voter is offline.

muster ca create lab
describe 'failover: { lease: 8s }' 'groups:' '  gate: { hosts: [hub1] }' \
    '  work: { hosts: [hub2, hub3], files: { /srv/address: "{{ node.address }}" }, certificates: { web: { ca: lab, path: /etc/web } } }' \
    "services: { site: { command: 'exec python3 -m http.server -b \$(cat /srv/address) 8000', nodes: work-1 } }"
muster up --yes
echo 'vpn: { hub: gate }' >>cluster.yaml
expect 'service restart site' muster plan

at hub3 'ip link add muster0 type bridge'
refused muster0 muster up --yes
expect 'work-1 .*203.0.113.12' muster status
at hub3 'ip link delete muster0'
muster up --yes
muster service restart site
eventually 'Directory listing' at hub1 'curl -sm3 site.service:8000'
for address in 203.0.113.12 "$(at hub2 'cat /srv/address')"; do
    expect 'does match' at hub2 "openssl x509 -in /etc/web/cert.pem -noout -checkip $address"
done

for fault in 'link set muster0 down' 'address flush dev muster0' 'route flush dev muster0'; do
    at hub3 "ip $fault"
    eventually '1 received' ping_from hub3 "$HUB"
done
hanging=$(at hub3 "pgrep -f '^muster vpn-tunnel'")
at hub3 "kill -STOP $hanging"
eventually replaced at hub3 "pgrep -f '^muster vpn-tunnel' | grep -vx $hanging && echo replaced"
eventually '1 received' ping_from hub3 "$HUB"
muster vpn peer add guest >guest.conf

process=$(at hub2 "pgrep -f '^python3 -m http'")
ip link set hub3-eth0 down
sed -i /^vpn/d cluster.yaml
refused work-2 muster up --yes
muster vpn peer rm guest
sleep 15
expect "^$process$" at hub2 "pgrep -f '^python3 -m http'"
ip link set hub3-eth0 up
muster up --yes
muster plan --detailed-exitcode
expect "^$process$" at hub2 "pgrep -f '^python3 -m http'"
for host in hub1 hub2 hub3; do refused 'does not exist' at $host 'ip link show muster0'; done
muster down --yes
