#!/bin/sh
# Refuses a setting that only a new swarm can get, and names the backups that a change deletes.
[ "$MUSTER_REASON" = change ] && [ -d /var/lib/docker/swarm/raft ] || exit 0

subnets=$(cat "$MUSTER_NEW/vars/subnets")
if ! grep -qsF " $subnets" "$MUSTER_OLD/files/etc/docker/swarm-init" && ! docker info | grep -qF "Pool: $subnets"; then
  echo "refuse: a swarm keeps the addresses with which it was founded; give single networks others with \`--subnet\`"
fi

backups() { sed -n 's/^keep=//p' "$1/files/etc/docker/swarm-backup-settings" 2>/dev/null; }
if old=$(backups "$MUSTER_OLD") && new=$(backups "$MUSTER_NEW") && [ "$new" -gt 0 ] && [ "$new" -lt "$old" ]; then
  echo "loses_data: the next backup deletes all but the newest $new"
fi
