#!/bin/sh
# slurm-resume NODE: gives it work again, and ends when that is written down.
set -eu
node_flags='' held_by='' reason=''
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh

grep -q "^NodeName=$1 " /etc/slurm/slurm.conf || exit 0
read_node "$1"
case $held_by:$node_flags in
hand:*)
  # Without these words, slurm-when-idle drops its request.
  reason=${reason%, restarts when idle}
  scontrol update nodename="$1" state=drain reason="$reason"
  echo "warning: it stays drained for \"$reason\"; \`scontrol update nodename=$1 state=resume\` ends that"
  exit 0
  ;;
*DRAIN*) ;;
*) exit 0 ;;
esac
state=$(scontrol show config | setting StateSaveLocation)
mark=$(mktemp)
trap 'rm -f "$mark"' EXIT
# For a node that has not registered since the controller's start, Slurm ends the drain and then reports an invalid state.
if ! said=$(scontrol update nodename="$1" state=undrain 2>&1); then
  read_node "$1"
  case $node_flags in *DRAIN*) echo "$said" >&2 && exit 1 ;; esac
fi
# The controller writes its state every five seconds. One that dies before would drain the node again.
tries=0
until [ -n "$(find "$state/node_state" -newer "$mark")" ] || [ $tries -eq 50 ]; do
  tries=$((tries + 1))
  sleep 0.2
done
# Slurm flushes the file, but not the folder in which it has replaced the former one.
sync "$state" || true
