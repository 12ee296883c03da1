#!/bin/bash
# The tunnel of a node also runs on a second machine.

describe 'vpn: { hub: gate }' 'groups: { gate: { hosts: [hub1] }, a: { hosts: [a1] } }'
muster up --yes
at a1 'tar -c /var/lib/muster/vpn' | at b3 'tar -xC /'
at b3 '/usr/local/lib/muster/muster vpn-tunnel /var/lib/muster/vpn >/run/log 2>&1 &'
eventually 'a-1: two machines use its key' muster status
at b3 "pkill -f '[v]pn-tunnel'"
eventually '1 received' ping_from a1 "$HUB"
muster down --yes
