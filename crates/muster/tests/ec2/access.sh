#!/bin/bash
# The steps of access.rs.

REACHED=gate-1,site-1,field-1
HUB=172.28.240.1

at() { ssh -F ~/.ssh/config "$1" "PATH=${tools:?}/usr/bin:\$PATH; $2"; }
ping_from() { at "$1" "ping -qc1 -W2 $2"; }
connect() { at laptop 'umask 077; exec >/run/log 2>&1; wg-quick down /run/lab.conf; cat >/run/lab.conf; wg-quick up /run/lab.conf' <"$1"; }
describe() { printf '%s\n' 'cluster: demo' "ssh: { config: $HOME/.ssh/config }" "$@" >cluster.yaml; }
endpoint_in() { sed -n 's/^Endpoint = \(.*\):7380/\1/p' "$1"; }
with_copy() { XDG_STATE_HOME=$PWD/copy XDG_RUNTIME_DIR=$PWD/copy/run timeout 120 muster "$@"; }
service_process() { at one "pgrep -xf 'sleep 86400'"; }

address_of() { muster vpn status --json | jq -r ".nodes[] | select(.name == \"$1\").address"; }

# From within the VPN, and with a client that accepts any agent.
ask_with_stolen_key() { at one "cat >/run/stolen; curl -ksSm 20 -o /dev/null -w '%{http_code}' --cert /run/stolen https://$(address_of "$1"):7374/v1/access/ended" <operator; }

log_in() { # KEY ACCOUNT@HOST
    ssh -nF /dev/null -i "$1" -o BatchMode=yes -o IdentitiesOnly=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null "$2" true
}

create_hybrid_cluster() {
    for host in one two; do
        at $host "echo 'Include /etc/ssh/lab/*.conf' >>/etc/ssh/sshd_config; ssh-keygen -qt ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key"
    done
    muster ca create lab
    echo of-the-database >password
    describe 'vpn: { hub: gate, fixed_address: false }' "secrets: { database: 'file:password' }" 'groups:' '  gate: { provider: ec2 }' \
        '  site: { hosts: [one, two], certificates: { login: { ca: lab, type: ssh, path: /etc/ssh/lab, reload: "pkill -HUP -o sshd" } } }'
    muster up --yes
    echo '  field: { provider: invited, count: 1 }' >>cluster.yaml
    at field "$(muster vpn invite field-1 --json | jq -r .command)"
    printf '%s\n' "failover: { voters: '$REACHED', lease: 20s }" 'services: { beat: { command: sleep 86400, nodes: site-1 } }' >>cluster.yaml
    muster up --yes
    service_process >process
}

# Everything that must fail afterwards works here.
copy_state() {
    muster vpn peer add owner >profile
    connect profile
    eventually '1 received' ping_from laptop $HUB
    sed -i 's/invited, count: 1/invited, count: 2/' cluster.yaml
    muster vpn invite field-2 --json | jq -r .token >invitation
    sed -i 's/invited, count: 2/invited, count: 1/' cluster.yaml
    muster operator add owner --role admin

    cp -a "$XDG_STATE_HOME" copy
    mkdir -m 700 copy/run
    with_copy exec '*' -- true
    for node in ${REACHED//,/ }; do expect 200 ask_with_stolen_key "$node"; done
    ssh-keygen -qt ed25519 -N '' -f signed
    with_copy ca sign lab signed.pub --user stranger --account root >signed-cert.pub
    log_in signed root@10.91.0.5
    chmod 600 cloud-key
    log_in cloud-key "muster-ssh@$(endpoint_in profile)"
}

kill_rotation_at() { # NOTICE SECONDS
    : >notices
    muster access rotate --stolen --yes >notices 2>&1 &
    until grep -q "$1" notices; do
        kill -0 $! || { cat notices; return 1; }
        sleep 0.005
    done
    sleep "$2"
    kill -KILL $! || :
    wait $! || :
}

rotate_with_kills() {
    refused 'site-2 cannot get the new keys' muster access rotate --yes
    mkfifo input
    XDG_STATE_HOME=$PWD/copy XDG_RUNTIME_DIR=$PWD/copy/run muster forward site-1 --stdio 22 <>input >open-connection 2>&1 &
    local connection=$!
    eventually SSH-2 cat open-connection

    for notice in 'learn to trust' 'get new certificates' 'signed again' 'drop the old keys' 'new SSH key' 'their new peers' 'the CA lab gets'; do
        # Before the stage, and within it.
        for delay in 0 0.04; do
            kill_rotation_at "$notice" $delay
            muster exec $REACHED -- true
        done
    done
    expect 'rotate --stolen' muster status

    local code=0
    muster access rotate --stolen --yes --json >report || code=$?
    test $code = 3
    expect '^site-2$' jq -r '[.unreached[].node] | unique | join(",")' report
    expect database jq '.remaining[] | select(.kind == "secret")' report
    muster exec $REACHED -- true
    service_process | diff process -

    refused 'No such process' kill -0 $connection
    for node in ${REACHED//,/ }; do
        refused "$node" with_copy exec "$node" -- touch /srv/stolen
        expect 'alert|reset|pipe|^40[13]' ask_with_stolen_key "$node"
    done
    muster exec $REACHED -- test ! -e /srv/stolen
    refused 'Permission denied' log_in signed root@10.91.0.5
    refused 'Permission denied' log_in cloud-key "muster-ssh@$(endpoint_in profile)"
    connect profile
    refused ' 0 received' ping_from laptop $HUB
    at laptop 'wg-quick down /run/lab.conf'
    refused 'no hub has accepted' at laptop '/usr/local/lib/muster/muster vpn join' <invitation
    test "$(muster operator ls --json | jq '.operators | length')" = 0

    # The admission for an enrolment that is killed ends by itself.
    muster access enrol site-2 --yes 2>notices &
    eventually 'waiting for its agent' cat notices
    kill -KILL $!
    sleep 120
}

enrol_late_node() {
    eventually muster0 at two 'ip link'
    with_copy exec site-2 -- true
    sleep 20
    for node in ${REACHED//,/ }; do
        refused ' 0 received' ping_from two "$(address_of "$node")"
    done
    expect 'site-2 .*(failed|left)' muster gossip members
    expect 'access enrol site-2' muster status
    refused site-2 muster exec site-2 -- true

    muster access enrol site-2 --yes
    eventually '1 received' ping_from two $HUB
    eventually 'site-2 .*alive' muster gossip members
    refused site-2 with_copy exec site-2 -- true
    refused 'Permission denied' log_in signed root@10.91.0.6
    muster up --yes
    muster plan --detailed-exitcode
    service_process | diff process -

    # Agents that start again, and new machines, have the new keys.
    sed -i '/^  field/a\  more: { provider: ec2 }' cluster.yaml
    muster up --yes
    muster node stop more-1 --yes
    muster node start more-1
    muster access rotate --yes
    at one "pkill -f '[m]achine-agent'"
    eventually '^[0-9]+$' service_process
    eventually '^ok$' on site-1 'echo ok'
    muster down --yes
}

restart_hub() {
    muster node stop gate-1 --yes
    muster node start gate-1
    eventually '1 received' ping_from one $HUB
    muster plan --detailed-exitcode
}

stop_and_start_hub() {
    describe 'vpn: { hub: gate, fixed_address: false }' 'groups:' \
        '  gate: { provider: ec2, files: { /srv/at: "{{ node.site_address }} {{ node.public_address }} {{ node.tunnel_address }} {{ node.address }}" } }' \
        '  site: { hosts: [one] }'
    muster up --yes
    muster vpn peer add early >profile
    expect "^10.92[0-9.]* $(endpoint_in profile) $HUB $HUB$" on gate-1 'cat /srv/at'
    restart_hub
    expect 'early.*its hub has moved' muster vpn peer ls

    sed -i 's/, fixed_address: false//' cluster.yaml
    expect 'a fixed public address' muster plan
    muster up --yes
    muster vpn peer add late >profile
    expect " $(endpoint_in profile) " on gate-1 'cat /srv/at'
    restart_hub
    connect profile
    eventually '1 received' ping_from laptop $HUB

    sed -i 's/hub: gate/hub: gate, fixed_address: false/' cluster.yaml
    expect "$(endpoint_in profile) is released" muster plan
    muster up --yes
    eventually '1 received' ping_from one $HUB
    muster plan --detailed-exitcode

    sed -i 's/, fixed_address: false//' cluster.yaml
    muster up --yes
    muster down --yes
}
