#!/bin/sh
# Refuses settings that RabbitMQ reads only when the cluster is founded.
[ "$MUSTER_REASON" = change ] && systemctl is-active --quiet rabbitmq-server || exit 0

changes() { ! cmp -s "$MUSTER_OLD/files/$1" "$MUSTER_NEW/files/$1"; }

if changes etc/rabbitmq/curl.conf &&
  ! curl --config "$MUSTER_NEW/files/etc/rabbitmq/curl.conf" --noproxy '*' --output /dev/null localhost:15672/api/whoami; then
  echo "refuse: the cluster has no administrator with the new name and password; create it first with \`rabbitmqctl\`"
fi
if changes var/lib/rabbitmq/.erlang.cookie; then
  echo "refuse: nodes with different cookies refuse each other; stop rabbitmq-server on all of them first"
fi
