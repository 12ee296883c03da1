#!/bin/sh
# Says if a change ends transfers of a storage node.
[ "$MUSTER_REASON" = change ] && grep -q object-storage "$MUSTER_CHANGED" || exit 0

if ss -Hnt state established 'sport = :80' | grep -q .; then
  echo "interrupts_work: the object storage restarts, which ends its transfers"
fi
