#!/bin/bash
# Saves and restores the services, networks, secrets and keys of the swarm.
#   save > FILE       writes a backup
#   restore < FILE    on all managers; then run `muster up`
set -euo pipefail
umask 077
keep='' address='' url_host='' is_first=''
# shellcheck source=/dev/null
. /etc/docker/swarm-backup-settings
data=/var/lib/docker backups=/var/backups/swarm warning=/run/muster/warnings/swarm-backup

signal_docker() { kill "-$1" "$(cat /run/docker.pid)"; }

# The daemon is paused during the copy, which is then what a power cut would leave. Containers keep running.
save() {
  [ ! -t 1 ] || { echo "redirect the output to a file" >&2; exit 64; }
  docker node inspect self >/dev/null
  work=$(mktemp -d -p $data)
  trap 'signal_docker CONT; rm -rf "$work"' EXIT
  signal_docker STOP
  cp -a $data/swarm "$work"
  signal_docker CONT
  tar -C "$work" --sparse -cz swarm
}

daily() {
  install -d -m 700 $backups
  trap 'rm -f $backups/new' EXIT
  if ! "$0" save > $backups/new; then
    mkdir -p "${warning%/*}"
    printf '%s\n' "the last daily backup of the swarm has failed" "\`journalctl --unit swarm-backup\` shows why" > $warning
    exit 1
  fi
  sync $backups/new
  mv $backups/new "$backups/$(date --utc +%FT%H%M%S).tar.gz"
  rm -f $warning
  printf '%s\n' $backups/20*.tar.gz | head -n "-$keep" | xargs -r rm
}

# The first manager continues alone with the backup. The others forget their swarm, and join again.
restore() {
  local previous attempt
  work=$(mktemp -d -p $data)
  trap 'rm -rf "$work"' EXIT
  if ! tar -C "$work" -xz || [ ! -d "$work/swarm/raft" ]; then
    echo "nothing was changed, since this is not a complete backup" >&2
    exit 1
  fi
  previous=$data/swarm-previous-$(date +%s)
  touch $data/swarm-restored
  systemctl stop docker.socket docker
  [ ! -e $data/swarm ] || mv $data/swarm "$previous"
  if $is_first; then
    sed -i -E -e 's/("RemoteAddr":")[^"]*/\1/' -e 's/("LocalAddr":")[^"]*/\1'"$address/" \
      -e 's/("AdvertiseAddr":")[^"]*/\1'"$url_host:2377/" "$work/swarm/docker-state.json"
    # The tasks of the node that made the backup, and the addresses of its managers.
    rm -rf "$work/swarm/worker" "$work/swarm/state.json"
    mv "$work/swarm" $data/
  fi
  systemctl reset-failed docker.socket docker
  systemctl start docker
  if $is_first; then
    for attempt in {1..10}; do
      docker swarm init --force-new-cluster --advertise-addr "$address" >/dev/null && break
      [ "$attempt" != 10 ] || exit 1
      sleep 2
    done
  fi
  echo "Restored; the previous data is in $previous. Now run: muster up"
}

# A node that has joined the restored swarm anew takes over the labels of its entry in the backup, which is removed.
merge_nodes() {
  local list old name state new labels
  list=$(docker node ls --format '{{.ID}} {{.Hostname}} {{.Status}}')
  while read -r old name state; do
    new=$(awk -v name="$name" '$2 == name && $3 == "Ready" { print $1; exit }' <<<"$list")
    if [ "$state" = Ready ] || [ -z "$new" ]; then continue; fi
    labels=$(docker node inspect --format '{{range $key, $value := .Spec.Labels}}--label-add={{$key}}={{$value}}{{println}}{{end}}' "$old")
    [ -z "$labels" ] || xargs -d '\n' docker node update "$new" <<<"$labels" >/dev/null
    docker node demote "$old" >/dev/null
    docker node rm --force "$old" >/dev/null
  done <<<"$list"
}

case ${1-} in
  save | daily | restore) "$1" ;;
  merge-nodes) merge_nodes ;;
  *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
