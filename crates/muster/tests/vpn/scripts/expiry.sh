#!/bin/bash
# Nothing but the hub and the controller has to run for access to expire.

describe 'vpn: { hub: gate }' 'groups: { gate: { hosts: [hub1] } }'
muster up --yes
muster vpn peer add guest --expires 30s >profile
connect a3 profile
eventually '1 received' ping_from a3 "$HUB"
eventually ' 0 received' ping_from a3 "$HUB"
expect expired muster vpn peer ls
muster down --yes

serve
token=$(new_token guest --expires 10s)
lasting=$(new_token staff)
expect 200 status_with "$token"
eventually 401 status_with "$token"
expect 200 status_with "$lasting"
expect 'guest.*expired' muster operator ls
