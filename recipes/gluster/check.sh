#!/bin/sh
# Says if the node mounts the folder again.
unit=files/etc/systemd/system/gluster-mount.service
if [ "$MUSTER_REASON" = change ] && systemctl is-active --quiet gluster-mount && ! cmp -s "$MUSTER_OLD/$unit" "$MUSTER_NEW/$unit"; then
  echo "interrupts_work: mounts the shared folder again, which closes its open files"
fi
