#!/bin/sh
# mount-point NAME [FOLDER]: records the mount point of a recipe, and makes its former one an ordinary folder again.
set -eu
record=/var/lib/muster/$1-mount-point
former=$(cat "$record" 2>/dev/null) || true

if [ -n "$former" ] && [ "$former" != "${2-}" ]; then
    if grep -qE "^[^ ]+ $former (nfs4?|fuse|fuse.glusterfs) " /proc/self/mounts; then umount --lazy --no-canonicalize "$former"; fi
    chattr -i "$former" 2>/dev/null || true
fi
if [ $# = 2 ]; then echo "$2" >"$record"; else rm -f "$record"; fi
