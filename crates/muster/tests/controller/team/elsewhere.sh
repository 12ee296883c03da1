#!/bin/bash
# The cluster of a plug-in, with a controller on another machine. Its credentials are in variables.
# shellcheck disable=SC2154 # The functions set `address`.

install_plugin
export STRICT_PASSWORD=first-password
describe_cloud 'strict: { region: north }'
muster up --yes
elsewhere serve
eventually 'cloud: .*cannot be observed.*can only be managed from' cat notes
expect '^warning' curl -sk "https://$address/health"
become read
expect 'muster_health.*cloud.*unknown' curl -skH "Authorization: Bearer $(cat read.token)" "https://$address/metrics"

echo true >bin/portable
muster --context local up --yes
unset STRICT_PASSWORD
muster status cloud
for command in 'down cloud --yes' 'task submit -- true' worker; do
    # shellcheck disable=SC2086
    exits 77 muster $command
done
become work
exits 77 muster ls

become operate
muster up --yes
expect as-operate muster --context local ls
refused '' grep controller/ <(muster --context local ls)
describe_cloud 'strict: { region: of-the-operator }'
refused 'wrong password' muster up --yes
echo first-password >own
describe_cloud 'secrets: { own: "file:own" }' 'strict: { region: of-the-operator, credentials: { password: own } }'
muster up --yes
muster status
STRICT_PASSWORD=first-password muster --context local status
test ! -e bin/leaked

PGPASSWORD=unused muster worker &
muster task submit --wait -- sh -c '! env | grep -e PGPASSWORD -e MUSTER_STORE'
kill $!
wait $!

# A link must not lead a copy to the files of the controller.
for source in site/link site/link/ site/link/passwd site/link/..; do
    jq -n --arg source $source '{ sources: [$source], target: "web-1:/srv/", files: [{ path: "site/link", content: "L2V0Yw==", mode: 41471 }] }' >request
    expect 'links must be' curl -skH "Authorization: Bearer $(cat operate.token)" --json @request "https://$address/api/v1/operations/copy"
done

eventually '^ok' curl -sk "https://$address/health"
muster down cloud --yes
muster context rm operate
rm -rf "$XDG_STATE_HOME/muster/clusters"
