#!/bin/sh
# Says if a client mounts the folder again.
[ "$MUSTER_REASON" = change ] && systemctl is-active --quiet nfs-share || exit 0

settings() { sed -n 's/^server=.* folder=//p' "$1/files/etc/nfs-share/mount" 2>/dev/null; }
# Without the functions in this file, the running script unmounts the folder whenever its unit restarts.
keeps_mount() { [ -e /etc/nfs-share/host.sh ]; }

if [ "$(settings "$MUSTER_OLD")" != "$(settings "$MUSTER_NEW")" ] || ! keeps_mount; then
  echo "interrupts_work: mounts the shared folder again, which closes its open files"
fi
