#!/bin/sh
# Names the entries that a smaller `logs_size_mb` deletes.
size() { sed -n 's/^Environment=SIZE_MB=//p' "$1/files/etc/systemd/system/muster-logs-server.service" 2>/dev/null; }

new=$(size "$MUSTER_NEW") && [ -d /var/log/muster-logs ] || exit 0
if old=$(size "$MUSTER_OLD") && [ "$new" -ge "$old" ]; then exit 0; fi

# receive.sh keeps 16 MiB free.
if [ "$(du -sm /var/log/muster-logs | cut -f 1)" -gt $((new - 16)) ]; then
    echo "loses_data: the journals do not fit into $new MiB, so their oldest entries are deleted"
fi
