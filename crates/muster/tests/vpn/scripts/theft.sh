#!/bin/bash
# The thief has a session, and a node gets the new keys but does not drop the old ones.

usual_sshd hub1
new_keys stranger
muster ca create lab
muster ca sign lab stranger.pub --user stranger --account root >stranger-cert.pub
describe 'groups:' "  gate: { hosts: [hub1], $SSH_CERTIFICATES }" '  lost: { hosts: [hub2] }'
muster up --yes
log_in stranger root hub1 'sleep 901' & session=$!
eventually '^1$' at hub1 "pgrep -cxf 'sleep 901'"
log_session hub1 stranger

mkfifo notices
muster access rotate --stolen --yes 2>notices & rotation=$!
{
    until [[ ${line:-} == *'get new certificates' ]]; do read -r line; done
    kill -STOP $rotation
    ip link set hub2-eth0 down
    kill -CONT $rotation
    cat >messages
} <notices
expect lab:lost-1 cat messages
eventually 'No such process' kill -0 $session

ip link set hub2-eth0 up
sleep 35
expect 'lost-1 .*failed' muster gossip members
muster access enrol lost-1 --yes --json
eventually 'lost-1 .*alive' muster gossip members

echo 'vpn: { hub: gate }' >>cluster.yaml
muster up --yes
muster vpn peer add laptop
for host in hub1 hub2; do ip link set $host-eth0 down; done
refused 'before you issue new tokens' muster access rotate --stolen --yes
expect 'Nobody has a profile' muster vpn peer ls
for host in hub1 hub2; do ip link set $host-eth0 up; done
eventually '^ok$' on gate-1 'echo ok'
muster access rotate --stolen --yes
muster down --yes
