#!/bin/bash
# Runs Serf's command line under the name of this script's link. Only root can read the key that the agent's RPC asks for.
config=/etc/gislab/agent.json
if [ -r $config ] && [ -z "${SERF_RPC_ADDR:-}" ] && [[ " $*" != *" -rpc-addr"* && " $*" != *" --rpc-addr"* ]]; then
    SERF_RPC_AUTH=$(sed -n 's/^  "rpc_auth": "\(.*\)",$/\1/p' $config)
    # While the agent is down, any user could listen on its port and so learn the key.
    export SERF_RPC_AUTH SERF_RPC_ADDR=/run/gislab-serf.sock
fi
exec -a "${0##*/}" /run/muster/bin/muster "$@"
