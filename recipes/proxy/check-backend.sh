#!/bin/sh
# Names the ports and the groups with which a change lets clients bypass the proxy.
[ "$MUSTER_REASON" = change ] && [ -e "$MUSTER_OLD/files/etc/muster/proxy/backend.nft" ] || exit 0

closed() { sed -n 's/^ *tcp dport { \(.*\) } .*/\1/p' "$1/files/etc/muster/proxy/backend.nft" | grep -o '[0-9]*'; }
admitted() { grep -so '[A-Za-z0-9_-]*' "$1/vars/admit"; }

for port in $(closed "$MUSTER_OLD" | grep -vxF "$(closed "$MUSTER_NEW")"); do
    echo "opens_access: other machines can reach port $port without the proxy and its login; \`close: [$port]\` prevents that"
done

# If the old variables are unknown, each group counts as new.
grep -qx /etc/muster/proxy/backend.nft "$MUSTER_CHANGED" || exit 0
for group in $(admitted "$MUSTER_NEW" | grep -vxF "$(admitted "$MUSTER_OLD")"); do
    echo "opens_access: the group $group can reach the closed ports without a login"
done
