#!/bin/bash
# Mounts the folder $1 again if the mount still waits for a server that is not among the other arguments.
# A mount learns of changes from one server. It tries each only once, and stays with the last one, even if that was removed.
set -u
folder=$1 servers=" ${*:2} " lonely=0

knows_only_current_servers() {
  local names name
  names=$(grep -hs . "$folder"/.meta/graphs/active/*/options/remote-host) || return
  for name in $names; do
    [[ $servers == *" $name "* ]] || return
  done
}

# 5DC7 is the port 24007, and 01 the state of an established connection.
is_connected() {
  readlink "/proc/$(systemctl show --property MainPID --value gluster-mount)"/fd/* |
    grep -qxFf <(awk '$3 ~ /:5DC7$/ && $4 == "01" { print "socket:[" $10 "]" }' /proc/net/tcp)
}

while ((SECONDS < 600)) && systemctl is-active --quiet gluster-mount && ! knows_only_current_servers; do
  if is_connected; then lonely=0; else lonely=$((lonely + 1)); fi
  ((lonely < 8)) || exec systemctl restart gluster-mount
  sleep 2
done
