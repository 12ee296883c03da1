#!/bin/sh
# Refuses a setting that only a new swarm can get, and names the backups that a change deletes.
[ "$MUSTER_REASON" = change ] && [ -d "$MUSTER_OLD/vars" ] || exit 0

old() { cat "$MUSTER_OLD/vars/$1"; }
new() { cat "$MUSTER_NEW/vars/$1"; }

if [ "$(old subnets)" != "$(new subnets)" ] && [ -d /var/lib/docker/swarm/raft ] && ! docker info | grep -qF "Pool: $(new subnets)"; then
  echo "refuse: a swarm keeps the addresses with which it was founded; give single networks others with \`--subnet\`"
fi
if [ "$(new backups)" -gt 0 ] && [ "$(new backups)" -lt "$(old backups)" ]; then
  echo "loses_data: the next backup deletes all but the newest $(new backups)"
fi
