#!/bin/sh
# Starts Muster's program for backups, whose path depends on the kind of machine.
for program in /run/muster/bin/muster /usr/local/lib/muster/muster; do
    if [ -x "$program" ]; then exec "$program" node-backup "$@"; fi
done
exec "/proc/$(systemctl show --property MainPID --value muster-agent)/exe" node-backup "$@"
