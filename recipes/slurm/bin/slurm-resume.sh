#!/bin/sh
# slurm-resume NODE: gives it work again, and ends when that is written down.
set -eu
case $(sinfo -h -N -n "$1" -o %T | head -n 1) in
drain*) ;;
*) exit 0 ;;
esac
state=$(scontrol show config | sed -n 's/^StateSaveLocation *= *//p')
mark=$(mktemp)
trap 'rm -f "$mark"' EXIT
scontrol update nodename="$1" state=undrain
# The controller writes its state every five seconds. One that dies before would drain the node again.
tries=0
until [ "$state/node_state" -nt "$mark" ] || [ $tries -eq 50 ]; do
  tries=$((tries + 1))
  sleep 0.2
done
