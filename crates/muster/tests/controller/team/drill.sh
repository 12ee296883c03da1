#!/bin/bash
# A backup is tried on another computer while its controller runs.
# shellcheck disable=SC2154 # The functions set `address`.

(umask 077; seq 40 >key)
muster ca create unused
muster operator add boss --role admin
serve --backup-to "$PWD/backups" --backup-key-file key --backup-every 3s --backup-keep 2
eventually muster-backup muster state backups
expect 'boss .admin' elsewhere muster state verify backups --key-file key
name=$(muster state backups --json | jq -r '.backups[-1].name')
cp "backups/$name" saved
head -c -9 saved >damaged
exits 65 elsewhere muster state verify damaged --key-file key

# One that the state has forgotten, and one of another state.
touch "backups/muster-20200101-000000-0000${name: -23}" backups/muster-20200101-000000-0000-0.muster-backup
eventually '^1$' sh -c 'ls backups | grep -c 20200101'

refused 'may still be running demo' elsewhere muster state restore saved demo --key-file key
on web-1 true
expect 'cluster demo: web-1' elsewhere muster state restore saved demo --key-file key --yes
refused '' grep -e boss -e unused <(elsewhere muster operator ls; elsewhere muster ca ls)
expect 'another owner' muster status
expect 'state adopt demo' muster plan
eventually 'another owner' cat notes
eventually '^warning' curl -sk "https://$address/health"

halt
rm -r other
refused 'access again.*boss' elsewhere muster state restore saved --key-file key
refused '' grep demo <(elsewhere muster ls)
elsewhere muster state restore saved --key-file key --yes
muster state adopt demo --yes
muster stop --yes
rm -r other
refused 'may still be running demo' elsewhere muster state restore saved --key-file key
