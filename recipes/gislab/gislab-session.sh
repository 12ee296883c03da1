#!/bin/sh
# Shows whose sessions run in the member's tag; meanwhile, it is neither rebooted nor shut down.
#
#   gislab-session sync             for the sessions that logind knows
#   gislab-session start [USER]     for one that it does not know; LightDM has the user in $USER
#   gislab-session end
set -eu
PATH=/etc/gislab/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
lock=/var/lib/gislab/session.lock
announced=/run/gislab-session

users() {
    {
        cat $announced 2>/dev/null || true
        for session in $(loginctl list-sessions --no-legend 2>/dev/null | awk '{ print $1 }'); do
            loginctl show-session "$session" 2>/dev/null | awk -F = '{ value[$1] = $2 }
                END { if (value["Class"] ~ /^user/ && value["State"] != "closing") print value["Name"] }'
        done
    } | grep -vx root | sort -u | paste -sd ,
}

case ${1:-} in
    start)
        user=${2:-${USER:-}}
        test -n "$user" || { echo "gislab-session: whose session?" >&2; exit 64; }
        echo "$user" > $announced
        ;;
    end) rm -f $announced ;;
    sync) ;;
    *) echo "usage: gislab-session sync | start [USER] | end" >&2; exit 64 ;;
esac
exec 9< /var/lib/gislab
flock 9
# A change during this run does not start another one. Nobody is kept from logging in because the cluster cannot be told.
while now=$(users); [ "$now" != "$(cat $lock 2>/dev/null)" ]; do
    if [ -n "$now" ]; then
        echo "$now" > $lock
        serf tags -set "session-active=$now" || true
    else
        rm -f $lock
        serf tags -delete session-active || true
    fi
done
