#!/bin/sh
# mount-point NAME [FOLDER]: makes the mount point of a recipe refuse writes while it is not mounted, and makes its former one an
# ordinary folder again.
set -eu
# shellcheck source=/dev/null
. "${0%/*}/place.sh"
record=/var/lib/muster/$1-mount-point
former=$(cat "$record" 2>/dev/null) || true

if [ -n "$former" ] && [ "$former" != "${2-}" ]; then
    if grep -qE "^[^ ]+ $former (nfs4?|fuse|fuse.glusterfs) " /proc/self/mounts; then umount --lazy --no-canonicalize "$former"; fi
    place_attribute -i "$(place_resolved "$former")"
fi
if [ $# = 2 ]; then
    echo "$2" >"$record"
    # It may be mounted already, from a server that does not answer.
    timeout -s KILL 2 mkdir -p "$2" 2>/dev/null || true
    place_attribute +i "$(place_resolved "$2")"
else
    rm -f "$record"
fi
