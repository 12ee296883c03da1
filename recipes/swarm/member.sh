#!/bin/bash
# Manages this node in a swarm with several managers.
#   manager SUBNETS    founds the swarm, or joins it as a manager
#   worker             joins it as a worker
#   demote NAME        takes a manager out of the quorum, unless that would break it
#   remove NAME        forgets a manager whose machine is gone
#   recover            continues with this manager alone, after the loss of most others
set -euo pipefail
node='' address='' managers=''
# shellcheck source=/dev/null
. /etc/docker/swarm-settings
marker=/var/lib/muster/data/swarm/services

info() { docker info --format "{{.Swarm.$1}}"; }

retry() {
  local deadline=$((SECONDS + 240)) output
  until output=$("$@" 2>&1); do
    ((SECONDS < deadline)) || { echo "$1 has failed: ${output##*$'\n'}" >&2; return 1; }
    sleep 1
  done
}

# Joins through the manager $1 with the token $2. By the API, since `docker swarm join` would show the token in the list of processes.
join() {
  [ "$(info LocalNodeState)" = inactive ] || docker swarm leave --force || return
  curl --fail-with-body --silent --show-error --unix-socket /run/docker.sock --json @- http://localhost/swarm/join <<END
{ "ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": "$address", "RemoteAddrs": ["$1:2377"], "JoinToken": "$2" }
END
}

# Only a manager with a quorum has the token, so this node gives up its own data only for a swarm that works.
join_as_manager() {
  local manager token
  for manager in $managers; do
    token=$(socat -u -T 20 "OPENSSL:$manager:2378,connect-timeout=5,cafile=/etc/docker/swarm-ca.crt,cert=/etc/docker/swarm-node.pem" -) || continue
    [[ $token == SWMTKN-* ]] || continue
    [ "$(timeout 20 docker swarm join-token --quiet manager 2>/dev/null)" = "$token" ] || join "$manager" "$token"
    return
  done
  echo "no other manager works; start them, or restore a backup"
  return 1
}

join_as_worker() {
  local manager
  for manager in $managers; do
    join "$manager" "$1" && return
  done
}

is_voter() { [ "$(docker node inspect --format '{{if .ManagerStatus}}yes{{end}}' "$1" 2>/dev/null)" = yes ]; }

demote() {
  is_voter "$1" || return 0
  [ "$(docker node ls --quiet --filter role=manager | wc -l)" != 1 ] || [ "$1" != "$node" ] || return 0
  docker node demote "$1" || return
  while is_voter "$1"; do sleep 0.5; done
}

# Removes the entries with this name, but not that of this node.
remove() {
  local list id name own
  own=$(info NodeID) && list=$(docker node ls --format '{{.ID}} {{.Hostname}}') || return
  while read -r id name; do
    [ "$name" != "$1" ] || [ "$id" = "$own" ] || { demote "$id" && docker node rm --force "$id"; } || return
  done <<<"$list"
}

manager() {
  local state
  state=$(info LocalNodeState)
  if [ -e $marker.found ]; then
    # Its output contains the join token.
    [ "$state" != inactive ] || docker swarm init --advertise-addr "$address" --default-addr-pool "$1" >/dev/null
    return
  fi
  # After a start of the cluster, it waits for the others. With `--autolock`, it waits for its key.
  if [ ! -e $marker.join ] && [[ $state == pending || $state == locked || $(info ControlAvailable) == true ]]; then return; fi
  retry join_as_manager
  retry remove "$node"
}

# The third part of a token identifies the swarm.
worker() {
  local request=/etc/docker/swarm-join.json joined=/var/lib/docker/swarm-joined.json token
  token=$(grep -o 'SWMTKN-[^"]*' $request)
  if ! grep -qsF "$(cut -d - -f 3 <<<"$token")" $joined || [[ ! $(info LocalNodeState) =~ ^(active|pending)$ ]]; then
    retry join_as_worker "$token"
  fi
  cp -p $request $joined
}

recover() {
  if timeout 30 docker node ls >/dev/null 2>&1; then
    echo "the swarm has its quorum, so nothing was changed" >&2
    exit 1
  fi
  docker swarm init --force-new-cluster --advertise-addr "$address" >/dev/null
  echo "$node is the only manager now; replace the others"
}

case ${1-} in
  manager | worker | recover) "$@" ;;
  demote | remove) retry "$@" ;;
  *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
