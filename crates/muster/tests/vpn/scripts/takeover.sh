#!/bin/bash
# The state is lost after a rotation, and there is no backup.

invite() {
    at b3 "$(muster vpn invite field-1 --json | jq -r .command)"
    muster up --yes
}
describe 'vpn: { hub: gate }' 'groups:' '  gate: { hosts: [hub1] }'
muster up --yes
echo '  field: { provider: invited, count: 1 }' >>cluster.yaml
invite
on field-1 'echo measured >/srv/data'
muster vpn peer add laptop >profile
connect a3 profile
muster access rotate --yes
eventually '1 received' ping_from a3 "$HUB"

lost=$XDG_STATE_HOME
new_computer
expect 'end all profiles' muster state adopt --file cluster.yaml --yes
PATIENCE=5 eventually ' 0 received' ping_from a3 "$HUB"
refused 'muster vpn invite field-1' muster up --yes
invite
expect measured on field-1 'cat /srv/data'
for node in gate-1 field-1; do
    refused $node env "XDG_STATE_HOME=$lost" muster exec $node -- true
done
refused ' 0 received' ping_from a3 "$HUB"
muster plan --detailed-exitcode
muster down --yes
rm -r "$lost"
