#!/bin/sh
# A client of version 0.3 gets another script for its mount, and so mounts the folder again.
if [ "$MUSTER_REASON" = change ] && [ ! -e /etc/nfs-share/share.sh ] && grep -q ' /run/nfs-share/sftp ' /proc/self/mountinfo; then
  echo "interrupts_work: mounts the shared folder again, which closes its open files"
fi
