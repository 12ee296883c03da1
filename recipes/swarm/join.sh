#!/bin/sh
# Joins the swarm. A node whose swarm no longer exists still reports `active`, so the token shows which swarm it is in.
set -e
request=/etc/docker/swarm-join.json joined=/var/lib/docker/swarm-joined.json
state=$(/etc/docker/swarm-state)
if cmp -s $request $joined && [ "$state" = active ]; then exit 0; fi
[ "$state" = inactive ] || docker swarm leave --force
# By the API, since `docker swarm join` would show the token in the list of processes.
curl --fail-with-body --silent --show-error --unix-socket /run/docker.sock --json @$request http://localhost/swarm/join
cp -p $request $joined
