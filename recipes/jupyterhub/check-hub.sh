#!/bin/sh
# Refuses a port that is in use, and says which notebooks an edit affects.
has_jobs() { [ -n "$(timeout 20 squeue --noheader --all --name=jupyterhub --states="$1" 2>/dev/null)" ]; }

[ -d "$MUSTER_NEW/vars" ] || exit 0

for name in port api_port; do
  port=$(cat "$MUSTER_NEW/vars/$name")
  if ! grep -qs ":$port " /etc/jupyterhub/haproxy.cfg && ss -Hltn "sport = :$port" 2>/dev/null | grep -q .; then
    echo "refuse: another program listens on port $port; choose a free one with the variable jupyterhub/$name"
  fi
done

[ "$MUSTER_REASON" != install ] || exit 0

if [ -d "$MUSTER_OLD/vars" ] && ! cmp -s "$MUSTER_OLD/vars/api_port" "$MUSTER_NEW/vars/api_port" && has_jobs RUNNING; then
  echo "interrupts_work: running notebooks know only the former api_port, so their users have to start new ones"
fi
if grep -qE '^/etc/jupyterhub/settings|^/(usr/local/lib|opt)/jupyterhub/' "$MUSTER_CHANGED" && has_jobs PENDING; then
  echo "warning: the hub restarts, which cancels the notebooks that still wait for a node"
fi
