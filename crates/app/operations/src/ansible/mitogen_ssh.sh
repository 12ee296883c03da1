#!/bin/sh
# Stands in for Mitogen's ssh: OPTIONS... -- USER NODE COMMAND...
while [ "$1" != -- ]; do shift; done
user=$2 node=$3
shift 3
# shellcheck disable=SC2016 # The node expands it. The audit log shows the name of the playbook before the long command.
exec "$MUSTER_PLAY/muster" exec "$node" --user "$user" -- sh -c 'cd 2>/dev/null; eval "$1"' "$MUSTER_PLAYBOOK" "$*"
