#!/bin/sh
# Refuses a mount that would hide something or use SFTP unasked, and says if a client mounts the folder again.

# A node that has had this mount keeps it, even if it hides files. A revert returns to such a mount.
check_mount_point() {
  library=$MUSTER_NEW/files/etc/nfs-share/place.sh
  [ "$MUSTER_REASON" != revert ] && [ -e "$library" ] || return 0
  folder=$(cat "$MUSTER_NEW/vars/mount_point")
  if grep -qsF "mountpoint --quiet $folder;" /etc/systemd/system/nfs-share.service; then return 0; fi
  # shellcheck source=/dev/null
  . "$library"
  place_obstacle "$folder" | sed "s|.*|refuse: the shared folder at $folder would hide &; rename or free that folder, or choose another \`mount_point\`|"
}

check_mount_point

requirement=$MUSTER_NEW/files/etc/nfs-share/require-nfs
if [ "$MUSTER_REASON" = install ] && [ -e "$requirement" ]; then sh "$requirement" | sed 's/^/refuse: /'; fi

[ "$MUSTER_REASON" = change ] && systemctl is-active --quiet nfs-share || exit 0

settings() { sed -n 's/^server=.* folder=//p' "$1/files/etc/nfs-share/mount" 2>/dev/null; }
# Without the functions in this file, the running script unmounts the folder whenever its unit restarts.
keeps_mount() { [ -e /etc/nfs-share/host.sh ]; }

if [ "$(settings "$MUSTER_OLD")" != "$(settings "$MUSTER_NEW")" ] || ! keeps_mount; then
  echo "interrupts_work: mounts the shared folder again, which closes its open files"
fi
