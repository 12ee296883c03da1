#!/bin/sh
# Keeps the state of each unit as files. The file of a running unit has what /srv/NAME had at its start.
cd "${0%/*}/../units" || exit
[ "$1" != --quiet ] || shift
for unit; do :; done

case $1 in
show)
    load=loaded activity=inactive file=disabled
    [ ! -e "$unit.active" ] || activity=active
    [ ! -e "$unit.enabled" ] || file=enabled
    [ ! -e "$unit.masked" ] || load=masked file=masked
    printf '%s\n' "Id=$unit" "LoadState=$load" "ActiveState=$activity" "UnitFileState=$file"
    ;;
start | restart | reload-or-restart)
    [ ! -e "$unit.masked" ] || exit
    if [ "$1" = start ] && [ -e "$unit.active" ]; then exit; fi
    cat "../srv/${unit%.*}" >"$unit.active" 2>/dev/null || :
    ;;
stop) rm -f "$unit.active" ;;
enable) : >"$unit.enabled" ;;
disable) rm -f "$unit.enabled" ;;
mask) : >"$unit.masked" ;;
unmask) rm -f "$unit.masked" ;;
esac
