#!/bin/sh
# Says what a change means for the clients.
[ "$MUSTER_REASON" = change ] && [ -d "$MUSTER_OLD/vars" ] || exit 0

changes() { ! cmp -s "$MUSTER_OLD/$1" "$MUSTER_NEW/$1"; }
routes() { grep -o '[0-9./]*' "$1/vars/routes"; }

if changes vars/ca; then
    echo "opens_access: the certificates of the CA $(cat "$MUSTER_NEW/vars/ca") gain access, and all others lose it"
fi
if changes vars/port || changes vars/protocol; then
    echo "interrupts_work: the sessions end, and all clients need a new profile"
elif changes files/etc/openvpn/muster/server.conf; then
    echo "interrupts_work: the server restarts, which ends its sessions"
fi
for route in $(routes "$MUSTER_NEW" | grep -vxF "$(routes "$MUSTER_OLD")"); do
    echo "opens_access: the clients gain access to $route"
done
