#!/bin/bash
# Runs before each start. RabbitMQ founds a new cluster if a node without data finds no peers, although they may only be stopped.
founder=/etc/rabbitmq/conf.d/muster-founder.conf
rm -f $founder
! compgen -G '/var/lib/rabbitmq/mnesia/*/cluster_nodes.config' >/dev/null || exit 0
if [ -e /var/lib/muster/data/rabbitmq/queues.found ]; then
  # RabbitMQ 4 would look for a second node thirty times, but the others start only after this one.
  echo 'cluster_formation.discovery_retry_limit = 1' >$founder && chmod 644 $founder
  exit
fi
peers=$(sed -n 's/.* = rabbit@//p' /etc/rabbitmq/conf.d/members.conf)
[ "$(wc -w <<<"$peers")" -gt 1 ] || [ -e /var/lib/muster/data/rabbitmq/queues.join ] || exit 0
while [ $SECONDS -lt 180 ]; do
  for peer in $peers; do
    if timeout 2 bash -c ": < /dev/tcp/$peer/5672" 2>/dev/null; then exit 0; fi
  done
  sleep 2
done
echo "this node has no data, and no member of the cluster answers: start them" >&2
exit 1
