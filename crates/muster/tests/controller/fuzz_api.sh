#!/bin/bash
# Runs schemathesis against a controller, and prints the number of requests last.
# Arguments: its Python, and the least number of requests.
# It must be the first process of new mount, network and process namespaces, in the folder `work` of a sandbox.
set -euo pipefail
python=$1 requests_min=$2 sandbox=$(dirname "$PWD") tests=$(dirname "$0")

test $$ = 1
test "$(ip -oneline link | grep -c 'state UP')" = 0
ip link set lo up
# Only the sandbox can be written, and the machine's sockets in /run are hidden.
mount --bind "$sandbox" "$sandbox"
mount -t tmpfs tmpfs /run
mount -o remount,bind,ro /
mkdir "$sandbox/tmp"
export TMPDIR=$sandbox/tmp
cd "$sandbox/work"

printf 'cluster: fuzz\ngroups:\n  web: { count: 1..3 }\n' >cluster.yaml
muster up
muster file schema openapi >openapi.json
muster serve 2>serve.log &
controller=$!
until test -S "$XDG_RUNTIME_DIR/muster/controller.sock"; do
  kill -0 $controller
  sleep 0.1
done
# This role cannot use the controller's files or its storage systems, and no worker runs the tasks.
token=$(muster operator add fuzzer --role operate)

# Retries: after it has refused a request without reading its body, the server may close the connection.
status=0
seed=0
touch requests
while [ $status = 0 ] && [ "$(wc -l <requests)" -lt "$requests_min" ]; do
  seed=$((seed + 1))
  SCHEMATHESIS_HOOKS=$tests/fuzz_api_hooks.py "$python" -B -m schemathesis.cli run openapi.json \
    --url https://127.0.0.1:7377 --tls-verify "$XDG_STATE_HOME/muster/controller/pki/ca.crt" \
    --header "Authorization: Bearer $token" --max-examples 50 --seed $seed --request-timeout 60 --no-color \
    --checks not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance \
    --request-retries 2 --suppress-health-check all || status=$?
done
cat serve.log
kill $controller
wait $controller
muster down fuzz --yes
# This fails if no request has started an operation.
operations=$(grep -c 202 requests)
echo "$(wc -l <requests), of which $operations started operations"
exit $status
