#!/bin/sh
# Names the restart for a change of the settings.
[ "$MUSTER_REASON" = change ] || exit 0
if grep -qx /etc/postgresql-common/muster/settings.conf "$MUSTER_CHANGED"; then
  echo "interrupts_work: the server restarts, which ends all connections"
fi
