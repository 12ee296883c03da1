#!/bin/bash
# Keeps a copy of the volume on each server.
#   copies         lists each copy: its server, online or offline, and the files that others lack
#   forget NAME    removes the copy of a server whose machine is gone
set -euo pipefail
node='' machine='' servers=''
# shellcheck source=/dev/null
. /etc/glusterfs/settings
volume=shared brick=/srv/gluster/brick marker=/var/lib/muster/data/gluster/files warning=/run/muster/warnings/gluster

gluster() { command gluster --mode=script "$@"; }

# The pool takes one order at a time, and refuses others meanwhile.
retry() {
  local deadline=$((SECONDS + 240)) output
  until output=$("$@" 2>&1); do
    ((SECONDS < deadline)) || { echo "$1 has failed: ${output##*$'\n'}" >&2; return 1; }
    sleep 1
  done
}

holders() { gluster volume info $volume | sed -n 's/^Brick[0-9]*: \([^:]*\):.*/\1/p'; }
answers() { timeout 2 bash -c ": < /dev/tcp/$1/24007" 2>/dev/null; }

# Whether the process that serves this server's copy runs.
check() {
  kill -0 "$(cat /run/gluster/vols/$volume/*brick.pid 2>/dev/null)" 2>/dev/null && return
  echo "this server has no running copy; its log is in /var/log/glusterfs/bricks, and \`muster up\` starts it"
  return 1
}

# Starts the process of this server's copy if it has ended. A glusterd that has just started does that by itself.
revive() {
  local info
  for _ in 1 2 3 4 5; do
    info=$(gluster volume info $volume 2>/dev/null) || return 0
    [[ $info == *'Status: Started'*": $node:$brick"* ]] && ! check >/dev/null || return 0
    sleep 1
  done
  retry gluster volume start $volume force
}

copies() {
  local all
  all=$(holders) || return
  # A single copy is not a replicated volume.
  [ "$(wc -l <<<"$all")" != 1 ] || { echo "$all online 0"; return; }
  gluster volume heal $volume info summary | awk '
    /^Brick / { sub(/:.*/, "", $2); name = $2 }
    /^Status:/ { state = $2 == "Connected" ? "online" : "offline" }
    /^Total Number of entries:/ { print name, state, $5 }'
}

# An existing host that joins must bring neither old files nor an old membership.
prepare() {
  local previous
  if [ -e $marker.join ] && [ "$(cat /srv/gluster/machine 2>/dev/null)" != "$machine" ]; then
    systemctl stop glusterd
    previous=/srv/gluster/previous-$(date +%s)
    for path in $brick /var/lib/glusterd/{vols,peers,glusterd.info}; do
      if [ -n "$(find "$path" -type f -print -quit 2>/dev/null)" ]; then mkdir -p "$previous" && mv "$path" "$previous"; fi
    done
    echo "$machine" > /srv/gluster/machine
  fi
}

found() {
  [ -e $marker.found ] || return 0
  retry gluster volume list
  if ! gluster volume info $volume >/dev/null 2>&1; then
    install -d -m 1777 $brick
    gluster volume create $volume "$node:$brick" force
  fi
  if ! gluster volume info $volume | grep -x 'Status: Started' >/dev/null; then
    gluster volume set $volume client.ssl on server.ssl on auth.ssl-allow '*' network.ping-timeout 10
    gluster volume start $volume
  fi
}

remove_copy() {
  local all
  all=$(holders) || return
  ! grep -qxF "$1" <<<"$all" || gluster volume remove-brick $volume replica $(($(wc -l <<<"$all") - 1)) "$1:$brick" force
}

detach() {
  local output
  output=$(gluster peer detach "$1" force 2>&1) || [[ $output == *"not part of cluster"* ]] || { echo "$output"; return 1; }
}

forget() {
  retry remove_copy "$1"
  retry detach "$1"
}

# Fails while a server has no copy. Only a member of the pool can add one: the first that answers does.
add_servers() {
  local all name first
  all=$(holders 2>/dev/null) && grep -qxF "$node" <<<"$all" || return
  for name in $servers; do
    ! grep -qxF "$name" <<<"$all" || continue
    for first in $all; do
      if answers "$first"; then break; fi
    done
    if [ "$first" != "$node" ] || ! answers "$name"; then is_waiting=true; continue; fi
    gluster peer probe "$name" || return
    if ! gluster volume add-brick $volume replica $(($(wc -l <<<"$all") + 1)) "$name:$brick" force; then
      # The new copy may be listed without being marked as empty.
      retry remove_copy "$name"
    fi
    return 1
  done
  ! $is_waiting
}

warn() {
  local list offline pending
  list=$(copies) || return 0
  offline=$(awk '$2 == "offline" { print $1 }' <<<"$list" | paste -sd ' ')
  pending=$(awk '{ sum += $3 } END { print sum + 0 }' <<<"$list")
  mkdir -p "${warning%/*}"
  if [ -n "$offline" ]; then
    printf '%s\n' "the copy of the shared folder on $offline is offline" "start, reboot or replace that node"
  elif ((pending > 0)); then
    printf '%s\n' "$pending files of the shared folder are not on all servers" "wait; \`gluster volume heal $volume info\` lists them"
  elif (($(wc -l <<<"$list") < 3)); then
    printf '%s\n' "the shared folder has too few copies to survive the loss of a server" "give it three servers"
  fi > $warning
}

watch() {
  while true; do
    is_waiting=false
    # A copy whose disk is missing or takes no writes has to stay offline.
    if ! check >/dev/null && [ -d $brick/.glusterfs ] && touch $brick/.glusterfs; then revive || true; fi
    if add_servers; then warn; else rm -f $warning; is_waiting=true; fi
    if $is_waiting; then sleep 2; elif [ -s $warning ]; then sleep 10; else sleep 60; fi
  done
}

# Waits until all copies are online and equal, or the copy of the server $1 is offline anyway.
spare() {
  local list shown='' lacking
  while true; do
    list=$(copies)
    [ -n "$list" ] || { echo "cannot list the copies" >&2; exit 1; }
    grep -q "^$1 online" <<<"$list" || return 0
    lacking=$(grep -v ' online 0$' <<<"$list" | paste -sd , -) || return 0
    [ "$lacking" = "$shown" ] || echo "waiting for the copies, and the files that others lack: $lacking"
    shown=$lacking
    gluster volume heal $volume >/dev/null 2>&1 || true
    sleep 2
  done
}

# Waits until a new server has all files.
fill() {
  local all name
  all=$(holders)
  [ "$(wc -l <<<"$all")" != 1 ] || return 0
  # The pool knows the first server only by its address until another one names it.
  for name in $all; do
    gluster peer probe "$name" >/dev/null 2>&1 || true
  done
  # Without a majority, changes are refused, so that the copies cannot contradict each other.
  retry gluster volume set $volume cluster.quorum-type auto
  until copies | grep "^$node online" >/dev/null; do sleep 1; done
  spare "$node"
}

case ${1-} in
  check | copies | fill | forget | found | prepare | revive | spare | watch) "$@" ;;
  *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
