#!/bin/sh
# Refuses a mount that would hide something, and says if the node mounts the folder again.

# A node that has had this mount keeps it, even if it hides files. A revert returns to such a mount.
check_mount_point() {
  library=$MUSTER_NEW/files/etc/glusterfs/place.sh
  [ "$MUSTER_REASON" != revert ] && [ -e "$library" ] || return 0
  folder=$(cat "$MUSTER_NEW/vars/mount_point")
  if grep -qsF "mountpoint --quiet $folder;" /etc/systemd/system/gluster-mount.service; then return 0; fi
  # shellcheck source=/dev/null
  . "$library"
  place_obstacle "$folder" | sed "s|.*|refuse: the shared folder at $folder would hide &; rename or free that folder, or choose another \`mount_point\`|"
}

check_mount_point

unit=files/etc/systemd/system/gluster-mount.service
if [ "$MUSTER_REASON" = change ] && systemctl is-active --quiet gluster-mount && ! cmp -s "$MUSTER_OLD/$unit" "$MUSTER_NEW/$unit"; then
  echo "interrupts_work: mounts the shared folder again, which closes its open files"
fi
