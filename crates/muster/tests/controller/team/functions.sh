#!/bin/bash
# Functions for the other scripts of this folder.
# shellcheck disable=SC2016,SC2034,SC2154 # The controller expands the quoted text, and the scripts share variables.

PATIENCE=90
top=$PWD
trap 'kill $(jobs -p) 2>/dev/null || :; wait' EXIT

# Sets `address`, `fingerprint` and `controller`. Notifications go to the file `notes`.
serve() {
    : >serving
    muster serve --jsonl --listen 127.0.0.1:0 --notify-command 'echo "$MUSTER_TEXT" >>notes' "$@" >serving 2>>controller.log &
    controller=$!
    eventually fingerprint cat serving
    address=$(jq -r .address serving | tail -n 1) fingerprint=$(jq -r .fingerprint serving | tail -n 1)
}
halt() { kill "$controller"; wait "$controller"; }

become() { # ROLE: later commands go through the controller
    muster --context local operator add "as-$1" --role "$1" >"$1.token"
    muster context add "$1" --server "$address" --fingerprint "$fingerprint" --token-file "$1.token"
}
elsewhere() { XDG_STATE_HOME=$top/other XDG_RUNTIME_DIR=$top/other "$@"; }

exits() { # CODE COMMAND...
    local code=0
    "${@:2}" || code=$?
    [ $code = "$1" ] || { echo "${*:2}: expected the exit code $1, but got $code" >&2; return 1; }
}

install_plugin() {
    install -D "$tests/controller/team/plugin.sh" bin/muster-provider-strict
    echo first-password >bin/password
    PATH=$PWD/bin:$PATH
}
describe_cloud() { printf '%s\n' 'cluster: cloud' 'provider: strict' 'groups: { web: { count: 0..1 } }' "$@" >cluster.yaml; }
