#!/bin/bash
# Alice has every kind of access, and leaves while a node is offline.

usual_sshd hub1
usual_sshd hub2
new_keys alice bob signed
muster ca create lab
users="users: [{ name: alice, ssh_authorized_keys: ['$(cat alice.pub)'] }, { name: bob, ssh_authorized_keys: ['$(cat bob.pub)'] }]"
describe 'vpn: { hub: gate }' 'groups:' "  gate: { hosts: [hub1], cloud_init: { $users }, $SSH_CERTIFICATES }" \
    "  late: { hosts: [hub2], cloud_init: { $users } }"
muster up --yes
# Without PAM, sshd refuses accounts whose password is locked.
on '*' 'usermod -p "*" alice; usermod -p "*" bob; echo work >/home/alice/results'
cut -d ' ' -f 1,2 alice.pub bob.pub | at hub1 'mkdir -p /root/.ssh; cat >/root/.ssh/authorized_keys'
muster ca sign lab signed.pub --user alice --account root >signed-cert.pub
muster vpn peer add alice-phone --person alice >profile
muster vpn peer add alicent
connect a3 profile
token=$(new_token deploy --person alice)
others=$(new_token bob)
namesake=$(new_token alice-lee)
device=$(new_token alice-tablet)
muster state backup monday

eventually '1 received' ping_from a3 "$HUB"
log_in alice root hub1
log_in alice alice hub2
log_in alice alice hub1 'sleep 901' & own=$!
log_in signed root hub1 'sleep 902' & shared=$!
log_in bob bob hub1 'sleep 903' & foreign=$!
eventually '^3$' at hub1 "pgrep -cxf 'sleep 90.'"
log_session hub1 alice

muster access show alice --json >report
expect '^account certificate key operator profile session$' jq -r '[.items[].kind] | unique | join(" ")' report
expect "\"$PWD/cluster.yaml:5" jq '.remaining[] | select(.kind == "line")' report
expect '^alice-lee alice-tablet$' jq -r '.doubtful | join(" ")' report
refused --yes muster access end alice
refused 'account of the system' muster access end root --yes
log_in alice alice hub1

ip link set hub2-eth0 down
refused 'lab:late-1' muster access end alice --yes --also alice-tablet
has_ended() {
    refused . log_in alice alice hub1
    refused denied log_in alice root hub1
    refused denied log_in signed root hub1
    refused ' 0 received' ping_from a3 "$HUB"
    log_in bob root hub1
    log_in bob bob hub1
    expect alicent muster vpn peer ls
    expect work at hub1 'cat /home/alice/results'
}
has_ended
eventually 'No such process' kill -0 $own
eventually 'No such process' kill -0 $shared
kill -0 $foreign
at hub1 "pkill -xf 'sleep 903'"

# Neither an older state nor a file that is applied again gives it back.
ip link set hub2-eth0 up
eventually '1 received' ping_from hub2 "$HUB"
new_computer
expect 'have access again: alice-lee, bob[.]' muster state restore monday --yes
sed -i 's/name: alice,/name: alice, shell: \/bin\/sh,/' cluster.yaml
muster up --yes
muster plan --detailed-exitcode
has_ended
refused . log_in alice alice hub2
(
    serve
    expect 401 status_with "$token"
    expect 401 status_with "$device"
    expect 200 status_with "$others"
    expect 200 status_with "$namesake"
)
refused 'ca rotate' muster access end alice --yes
refused 'may be another person' muster access end alice --yes --except lab
muster access end alice --yes --json --except lab --except alice-lee

at hub1 'grep -A 1 /root/.ssh /var/backups/muster/removed-keys' | grep -F "$(cut -d ' ' -f 2 alice.pub)"
muster access allow alice --json
muster up --yes
log_in alice alice hub1
log_in alice alice hub2
refused denied log_in signed root hub1
muster down --yes
