#!/bin/bash
# `muster` is the released program, until it is replaced by $TODAY.

usual_sshd hub1
new_keys kept revoked
muster ca create lab
for name in kept revoked; do muster ca sign lab $name.pub --user $name --account root >$name-cert.pub; done
describe 'vpn: { hub: gate }' 'groups:' "  gate: { hosts: [hub1], $SSH_CERTIFICATES }" \
    '  work: { hosts: [hub2, hub3], files: { /srv/message: first }, cloud_init: { runcmd: [echo once >>/srv/runs] },' \
    '    certificates: { web: { ca: lab, path: /etc/web } } }' \
    "services: { site: { command: 'exec python3 -m http.server -d /srv 8000', nodes: '@work' } }"
muster up --yes
muster ca revoke lab revoked
muster vpn peer add guest >guest.conf
connect a3 guest.conf
token=$(new_token staff)
muster state backup released.backup
authority=$(at hub2 'sha256sum /etc/web/ca.pem')

works() { # MESSAGE
    eventually "^$1$" at hub1 'curl -sm3 site.service:8000/message'
    eventually '1 received' ping_from a3 "$HUB"
    log_in kept root hub1
    refused denied log_in revoked root hub1
    at hub2 'cd /etc/web; openssl verify -CAfile ca.pem cert.pem'
    expect "$authority" at hub2 'sha256sum /etc/web/ca.pem'
    expect '^1$' at hub2 'wc -l </srv/runs'
}
servers() { for host in hub2 hub3; do at $host "pgrep -f '^python3 -m http' || echo none"; done; }
edit() { sed -i "s|/srv/message: [a-z]*|/srv/message: $1|" cluster.yaml; }
works first
before=$(servers)

use() { cp --remove-destination "$1" "$(command -v muster)"; }
cp "$(command -v muster)" released
serve
use "$TODAY"
muster status
muster plan
muster upgrade --dry-run | tee notes
expect 'state will be converted.*from 0[.]3.* on .*pooler.*muster ca show.*Elastic IP' paste -s notes
refused 0 grep -ciE 'slurm|BMC|Alertmanager' notes
refused 'restart .muster serve' muster upgrade
refused 'controller of an older version' muster operator add guest
kill $!
wait $!
trap - EXIT
# Until the first change, the released program can still use the state.
./released up --yes
muster up
edit second
muster up
works second
test "$(servers)" = "$before"

muster upgrade
for host in hub1 hub2 hub3; do
    expect "^$(muster --version | cut -d' ' -f1,2)" at $host "/proc/\$(pgrep -nf '[m]achine-agent')/exe --version"
done
muster up
muster plan --detailed-exitcode
works second
muster state verify released.backup
saved=$XDG_STATE_HOME/muster/before-format-4/state.muster-backup
muster state backup today.backup

# The way back of the guide.
use released
edit back
refused 'newer version' muster up --yes
refused 'newer version' muster ca revoke lab kept
export XDG_STATE_HOME=$PWD/back MUSTER_STORE=$EMPTY_DATABASE
refused 'newer version' muster state restore today.backup --yes
muster state restore "$saved" --key-file "$MUSTER_STORE_KEY_FILE" --yes
muster up --yes
works back
use "$TODAY"
edit second
muster up --yes

edit third
python3 -B - <<'END'
import muster

with muster.connect() as client:
    cluster = client.plan("cluster.yaml").apply()
    assert len(cluster.nodes()) == 3
    assert len(cluster.services()) == 1
    assert [result.stdout for result in cluster.exec("@work", ["cat", "/srv/message"])] == ["third", "third"]
END
works third
muster rollback --yes
works second

edit fourth
muster up --yes
works fourth

serve
expect 200 status_with "$token"
muster ca revoke lab kept
refused denied log_in kept root hub1
muster down --yes
for host in hub1 hub2 hub3; do
    refused 'does not exist' at $host 'ip link show muster0'
    at $host 'test ! -e /var/lib/muster'
done
