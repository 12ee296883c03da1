#!/bin/sh
# Says what a change means for the clients.
[ "$MUSTER_REASON" = change ] || exit 0

changes() { ! cmp -s "$MUSTER_OLD/$1" "$MUSTER_NEW/$1"; }
endpoint() { grep -sE '^(port|proto) ' "$1/files/etc/openvpn/muster/server.conf"; }
routes() { sed -n 's|^ *ip daddr \([0-9.]*/[0-9]*\) return|\1|p' "$1/files/etc/openvpn/muster/rules.nft"; }

# Also if the old variables are unknown.
if changes vars/ca; then
    echo "opens_access: the certificates of the CA $(cat "$MUSTER_NEW/vars/ca") have access from now on, and no others"
fi
if [ "$(endpoint "$MUSTER_OLD")" != "$(endpoint "$MUSTER_NEW")" ]; then
    echo "interrupts_work: the sessions end, and all clients need a new profile"
elif changes files/etc/openvpn/muster/server.conf || changes files/etc/systemd/system/muster-openvpn.service; then
    echo "interrupts_work: the server restarts, which ends its sessions"
fi
for route in $(routes "$MUSTER_NEW" | grep -vxF "$(routes "$MUSTER_OLD")"); do
    echo "opens_access: the clients gain access to $route"
done
