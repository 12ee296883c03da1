#!/bin/sh
# Refuses a port that another program has on the node's addresses.
! cmp -s "$MUSTER_OLD/vars/dns_port" "$MUSTER_NEW/vars/dns_port" || exit 0

port=$(cat "$MUSTER_NEW/vars/dns_port")
own=$(systemctl show --property MainPID --value service-names 2>/dev/null || true)
if ss -Hlntup "sport = :$port" | grep -v "pid=$own," | awk '{ print $5 }' | grep -qE '^(\*|0\.0\.0\.0):'; then
  echo "refuse: another program listens on port $port; stop it, or choose another \`dns_port\`"
fi
