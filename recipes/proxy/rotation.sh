#!/bin/sh
# rotation out|in NODE: takes a node out of all routes of this proxy, or puts it back.
# The list ends with a reboot, since a proxy that is off misses the return of a node. Muster then repeats the drains.
set -eu
list=/run/proxy-drained
line="DRAINED_$(echo "$2" | tr - _)='#'"
[ "${MUSTER_REASON-}" != shutdown ] || exit 0

exec 9>$list.lock
flock 9
touch $list $list.loaded
{
    grep -vxF "$line" $list || true
    [ "$1" = in ] || echo "$line"
} | sort >$list.new
mv $list.new $list

# A reload ends WebSockets, and lets other requests finish.
cmp -s $list $list.loaded || systemctl try-reload-or-restart caddy
cp $list $list.loaded
