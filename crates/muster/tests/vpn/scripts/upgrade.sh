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
edit() { sed -i "s|/srv/message: [a-z]*|/srv/message: $1|" cluster.yaml; }
works first

use() { cp --remove-destination "$1" "$(command -v muster)"; }
cp "$(command -v muster)" released
serve
use "$TODAY"
# While the released controller runs, only the preview works, and nothing is converted.
muster upgrade --dry-run | tee notes
expect 'converts the state.*from 0[.][345].* on ' paste -s notes
refused 0 grep -ciE 'slurm|BMC|Alertmanager' notes
for command in status plan up upgrade 'operator add guest --role operate'; do
    # shellcheck disable=SC2086
    refused 'restart .muster serve' muster $command
done
kill $!
wait $!
trap - EXIT
./released up --yes

muster status
muster plan
refused 'newer version' ./released up --yes
refused 'newer version' ./released ca revoke lab kept
works first

muster up --yes
for host in hub1 hub2 hub3; do
    expect "^$(muster --version | cut -d' ' -f1,2)" at $host "/proc/\$(pgrep -nf '[m]achine-agent')/exe --version"
done
muster plan --detailed-exitcode
works first
edit second
muster up
works second

muster state verify released.backup
muster state verify "$XDG_STATE_HOME/muster/before-format-5/state.muster-backup" --key-file "$MUSTER_STORE_KEY_FILE"
muster state backup today.backup
refused 'newer version' env XDG_STATE_HOME="$PWD/other" MUSTER_STORE=sqlite ./released state restore today.backup --yes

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

serve
expect 200 status_with "$token"
muster ca revoke lab kept
refused denied log_in kept root hub1
muster down --yes
for host in hub1 hub2 hub3; do
    refused 'does not exist' at $host 'ip link show muster0'
    at $host 'test ! -e /var/lib/muster'
done
