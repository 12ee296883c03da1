#!/bin/sh
# Starts and stops the SFTP server for its unit. The sessions of clients outlast a restart, unless the host key has changed.
set -u
folder=/etc/nfs-share
unit=nfs-share-sftp.service
used_key=/run/nfs-share-sftp.sha256
# shellcheck source=/dev/null
. $folder/host.sh
# shellcheck source=/dev/null
. $folder/share.sh

case $1 in
start)
  selinux_require nfs 2050 ssh_chroot_rw_homedirs
  sha256sum $folder/host_key > $used_key
  share_serve_sftp 2050 /srv/nfs $folder/host_key $folder/authorized_keys -o PidFile=/run/nfs-share-sftp.pid
  ;;
stop)
  # Without a record of the key, the sessions stay.
  if ! unit_is_ending $unit && { [ ! -e $used_key ] || sha256sum --check --status $used_key; }; then exit; fi
  unit_end_processes $unit
  rm -f $used_key
  [ "$(systemctl is-system-running)" = stopping ] || selinux_require nfs
  ;;
esac
