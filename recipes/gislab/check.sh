#!/bin/sh
# Refuses a new port that another program has.
[ "$MUSTER_REASON" = change ] || exit 0

port=$(cat "$MUSTER_NEW/vars/port")
if ! grep -qs "\"bind\": .*:$port\"" /etc/gislab/agent.json && ss -Hlntu "sport = :$port" | grep -q .; then
  echo "refuse: another program listens on port $port; stop it, or choose another \`port\`"
fi
