#!/bin/bash
# Saves and restores the services, networks, secrets and keys of the swarm.
#   save > FILE       writes a backup
#   restore < FILE    on all managers; then run `muster up`
# The commands that end in `-folder`, and `identity`, are for the key `backup` of the cluster file.
set -euo pipefail
umask 077
keep='' address='' url_host='' managers=''
# shellcheck source=/dev/null
. /etc/docker/swarm-backup-settings
data=/var/lib/docker backups=/var/backups/swarm warning=/run/muster/warnings/swarm-backup
compression=--gzip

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
  tar -C "$work" --sparse $compression -c swarm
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

# One manager continues alone with the backup. The others forget their swarm, and join again.
restore() {
  local previous attempt saved founder is_founder=false
  work=$(mktemp -d -p $data)
  trap 'rm -rf "$work"' EXIT
  if ! tar -C "$work" $compression -x || [ ! -d "$work/swarm/raft" ]; then
    echo "nothing was changed, since this is not a complete backup" >&2
    exit 1
  fi
  # Docker keeps the address of the manager that made the backup. Another manager with that address would get the founder's messages.
  saved=$(advertised_address < "$work/swarm/docker-state.json")
  if [[ " $managers " == *" $saved "* ]]; then
    founder=$saved
  elif [[ $managers == *" "* ]]; then
    founder=${managers%% *}
  else
    echo "nothing was changed: the backup needs a manager with the address $saved, or three managers" >&2
    exit 1
  fi
  [ "$founder" != "$url_host" ] || is_founder=true
  previous=$data/swarm-previous-$(date +%s)
  touch $data/swarm-restored
  systemctl stop docker.socket docker
  [ ! -e $data/swarm ] || mv $data/swarm "$previous"
  if $is_founder; then
    sed -i -E -e 's/("RemoteAddr":")[^"]*/\1/' -e 's/("LocalAddr":")[^"]*/\1'"$address/" \
      -e 's/("AdvertiseAddr":")[^"]*/\1'"$url_host:2377/" "$work/swarm/docker-state.json"
    # The tasks of the node that made the backup, and the addresses of its managers.
    rm -rf "$work/swarm/worker" "$work/swarm/state.json"
    mv "$work/swarm" $data/
  fi
  systemctl reset-failed docker.socket docker
  systemctl start docker
  systemctl stop swarm-redirect 2>/dev/null || true
  if ! $is_founder && [ "$founder" != "$saved" ]; then
    systemd-run --quiet --collect --unit swarm-redirect /usr/local/sbin/swarm-backup redirect "$saved" "$founder"
  fi
  if $is_founder; then
    for attempt in {1..10}; do
      docker swarm init --force-new-cluster --advertise-addr "$address" >/dev/null && break
      [ "$attempt" != 10 ] || exit 1
      sleep 2
    done
    # A manager that joins removes the entries with its name, which may be that of the backup.
    for attempt in {1..60}; do
      [ "$(docker node inspect --format '{{.Description.Hostname}}' self)" != "$HOSTNAME" ] || break
      sleep 1
    done
  fi
  echo "Restored; the previous data is in $previous. Now run: muster up"
  if $is_founder && [ "$founder" != "$saved" ]; then
    echo "The swarm knows this node by the address $saved. After \`up\`, run: muster node replace $HOSTNAME --allow-destroy=$HOSTNAME"
  fi
}

save_folder() {
  compression=--no-auto-compress
  save > "$MUSTER_BACKUP_FOLDER/swarm.tar"
}

# Muster loads on one manager. Others would keep their newer state, and outvote it.
load_folder() {
  local saved
  compression=--no-auto-compress
  saved=$(tar -xOf "$MUSTER_BACKUP_FOLDER/swarm.tar" swarm/docker-state.json | advertised_address)
  if [ "$saved" != "$url_host" ] || { [ ! -e $data/swarm-restored ] && [ "$(docker info --format '{{.Swarm.Managers}}')" != 1 ]; }; then
    echo "nothing was changed, since this backup needs a single manager with the address $saved; give this restore up with" \
      "\`muster up --allow-destroy NODE\`, and follow \"Backup and restore\" in the guide to Swarm" >&2
    exit 1
  fi
  managers=$url_host
  restore < "$MUSTER_BACKUP_FOLDER/swarm.tar"
}

# Only a running Docker can decrypt the log, so this checks the parts that it needs for that.
verify_folder() {
  local part
  cd "$MUSTER_SCRATCH"
  tar -xf "$MUSTER_BACKUP_FOLDER/swarm.tar"
  for part in swarm/{docker-state.json,certificates/swarm-{root-ca.crt,node.crt,node.key},raft/wal-v3-encrypted/*.wal}; do
    [ -s "$part" ] || { echo "the backup lacks $part" >&2; exit 1; }
  done
}

advertised_address() { sed -n 's/.*"AdvertiseAddr":"\([^"]*\):2377".*/\1/p'; }

# Sends this manager's connections for the address $1 to the founder at $2, until no manager is known by that address.
redirect() {
  local list
  tool=iptables rule=(OUTPUT --table nat --destination "${1//[][]/}" --protocol tcp --dport 2377 --jump DNAT --to-destination "$2:2377")
  [[ $1 != *:* ]] || tool=ip6tables
  $tool --append "${rule[@]}"
  trap '$tool --delete "${rule[@]}"' EXIT
  until list=$(manager_addresses 2>/dev/null) && ! grep -qxF "$1:2377" <<<"$list"; do sleep 2; done
}

manager_addresses() { docker node ls --quiet | xargs docker node inspect --format '{{with .ManagerStatus}}{{.Addr}}{{end}}'; }

# A node that has joined the restored swarm anew takes over the labels of its entry in the backup, which is removed.
merge_nodes() {
  local list old name state new labels
  list=$(docker node ls --format '{{.ID}} {{.Hostname}} {{.Status}}')
  while read -r old name state; do
    new=$(awk -v name="$name" '$2 == name && $3 == "Ready" { print $1; exit }' <<<"$list")
    if [ "$state" = Ready ] || [ -z "$new" ]; then continue; fi
    labels=$(docker node inspect --format '{{range $key, $value := .Spec.Labels}}--label-add={{$key}}={{$value}}{{println}}{{end}}' "$old")
    [ -z "$labels" ] || xargs -d '\n' docker node update "$new" <<<"$labels" >/dev/null
    # Docker cannot demote a manager that is no longer in the quorum, and need not.
    docker node demote "$old" >/dev/null 2>&1 || true
    docker node rm --force "$old" >/dev/null
  done <<<"$list"
}

case ${1-} in
  save | daily | restore) "$1" ;;
  save-folder | load-folder | verify-folder) "${1/-/_}" ;;
  identity) docker info --format '{{.Swarm.Cluster.ID}}' | grep . ;;
  redirect) "$@" ;;
  merge-nodes) merge_nodes ;;
  *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
