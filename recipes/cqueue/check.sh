#!/bin/sh
# Refuses a port that another program has, and says if a change concerns the token, or makes running tasks start again.
port=$(cat "$MUSTER_NEW/vars/port")
own=$(systemctl show --property MainPID --value cqueue-frontend 2>/dev/null || true)
if ss -Hlntp "sport = :$port" | grep -qv "pid=$own,"; then
  echo "refuse: another program listens on port $port; stop it, or choose another \`port\`"
fi

unit=files/etc/systemd/system/cqueue-frontend.service
is_open() { grep -q -e '-anyone' "$1/$unit"; }
if [ "$MUSTER_REASON" = change ] && [ -e "$MUSTER_OLD/$unit" ]; then
  if is_open "$MUSTER_OLD" && ! is_open "$MUSTER_NEW"; then
    echo "interrupts_work: clients need the token in /etc/cqueue/headers from now on, unless you set \`needs_token: false\`"
  elif is_open "$MUSTER_NEW" && ! is_open "$MUSTER_OLD"; then
    echo "opens_access: whoever reaches port $port can run programs on all workers"
  fi
fi

[ "$MUSTER_REASON" = change ] && grep -q '^/etc/rabbitmq/' "$MUSTER_CHANGED" && systemctl is-active --quiet rabbitmq-server || exit 0
running=$(rabbitmqctl list_queues --silent messages_unacknowledged)
if echo "$running" | grep -q '^[1-9]'; then
  echo "interrupts_work: RabbitMQ restarts, so the running tasks are run again"
fi
