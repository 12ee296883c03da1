#!/bin/sh
# Says if a client mounts the folder again.
[ "$MUSTER_REASON" = change ] && systemctl is-active --quiet nfs-share || exit 0

settings() { sed -n 's/^server=.* folder=//p' "$1/files/etc/nfs-share/mount" 2>/dev/null; }
# A client from before version 0.5 gets another script for its mount.
is_upgraded() { [ ! -e /etc/nfs-share/host.sh ]; }

if [ "$(settings "$MUSTER_OLD")" != "$(settings "$MUSTER_NEW")" ] || is_upgraded; then
  echo "interrupts_work: mounts the shared folder again, which closes its open files"
fi
