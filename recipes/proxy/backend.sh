#!/bin/sh
# Keeps other machines from the ports behind the proxy.
#   load, verify, unload   its rules
#   drain                  also refuses the proxies, and waits a while for their requests to end
#   resume                 admits them again
set -eu
cd /etc/muster/proxy
marker=/var/lib/muster/proxy-drained

load() {
    { cat backend.nft; [ ! -e $marker ] || cat drained.nft; } | ./rules load inet muster_proxy
}

# A WebSocket would never end.
wait_for_requests() {
    filter=$(sed -n 's/^# Ports: //p' drained.nft | sed 's/ / or /g; s/[0-9][0-9]*/sport = :&/g')
    for _ in $(seq 30); do
        ss -Hnt state established "( $filter )" | grep -q . || return 0
        sleep 1
    done
}

case ${1-} in
    load) load ;;
    verify | unload) ./rules "$1" inet muster_proxy ;;
    drain) touch $marker; load; wait_for_requests ;;
    resume) rm -f $marker; load ;;
    *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
