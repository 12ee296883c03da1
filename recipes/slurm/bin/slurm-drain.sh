#!/bin/sh
# slurm-drain NODE: gives it no more work, and ends when it has none. Jobs that wait and cannot run without it are named.
set -eu
held_by='' reason=''
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh

if ! grep -q "^NodeName=$1 " /etc/slurm/slurm.conf; then
  echo "Slurm has no node $1"
  exit 0
fi
read_node "$1" || { sleep 5; read_node "$1"; }
# The reason of an administrator stays, so that slurm-resume leaves the node drained.
[ "$held_by" = hand ] || reason="leaves the cluster"
scontrol update nodename="$1" state=drain reason="$reason"

squeue -h -a -t PD -o '%i|%u|%D|%P|%n|%j' | while IFS='|' read -r id user count partition wanted name; do
  if [ -n "$wanted" ] && scontrol show hostnames "$wanted" | grep -qxF "$1"; then
    echo "warning: job $id of $user ($name) waits for $1"
    continue
  fi
  # Of several partitions the first that is large enough will do.
  most=0
  for one in $(echo "$partition" | tr , ' '); do
    left=$(sinfo -h -N -p "$one" -o '%N %T' | grep -vc ' drain') || true
    if [ "$left" -gt "$most" ]; then most=$left; fi
  done
  if [ "${count%%-*}" -gt "$most" ]; then
    echo "warning: job $id of $user ($name) waits for $count nodes, and without $1 there are $most"
  fi
done

last=
while :; do
  # The removal of another node restarts the controller.
  jobs=$(squeue -h -a -w "$1" -o 'job %i of %u (%j): %T for %M') || { sleep 1; continue; }
  [ -n "$jobs" ] || break
  ids=$(echo "$jobs" | cut -d ' ' -f 2)
  if [ "$ids" != "$last" ]; then
    echo "$jobs"
    last=$ids
  fi
  sleep 0.5
done
