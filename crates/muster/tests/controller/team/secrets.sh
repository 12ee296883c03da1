#!/bin/bash
# Runs without a controller and through one, with the same results.
# shellcheck disable=SC2154 # The test sets `is_remote`.

install_plugin
if $is_remote; then serve; become operate; fi

cat >cluster.yaml <<'END'
cluster: demo
secrets: { token: "file:token", password: "command:cat vault", word: "env:WORD" }
groups:
  web: { files: { /etc/app.conf: { content: "{{ secrets.token }} {{ secrets.password }} {{ secrets.word }}", mode: "0600" } } }
END
echo first-token >token
echo first-password >vault
exits 65 muster up
WORD=first-word muster up
for file in vault token; do
    mv $file away
    refused 'cannot be read' muster up
    mv away $file
done
echo second-token >token
exits 2 muster plan --detailed-exitcode
muster up --expect-plan "$(muster plan --json | jq -r .hash)"
expect '^second-token first-password first-word$' on web-1 'cat /etc/app.conf'

exits 7 on web-1 'exit 7'
exits 64 muster plan missing.yaml
refused missing.yaml muster plan missing.yaml
refused 'no file missing.plan' muster up missing.plan
muster exec web-1 --json --no-stdin -- seq 200000 >/dev/null 2>messages
expect 'only the first MiB' cat messages
muster down --yes

for source in env:PASSWORD file:bin/password 'command:cat bin/password'; do
    describe_cloud "secrets: { own: '$source' }" 'strict: { credentials: { password: own } }'
    PASSWORD=$(cat bin/password) muster up --yes
    echo "password-$RANDOM-new" >bin/password
    [[ $source == command:* ]] || PASSWORD=$(cat bin/password) muster state adopt --file cluster.yaml --yes
    PASSWORD=$(cat bin/password) muster down --yes
done
! $is_remote || muster context rm operate
