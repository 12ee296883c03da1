#!/bin/sh
# slurm-state save > FILE:               writes the accounting and the state of the jobs, while Slurm runs.
# slurm-state restore < FILE:            replaces both, on a head without jobs.
# slurm-state restore-accounting < FILE: replaces only the accounting.
# slurm-state prepare:                   runs before each start of slurmctld.
# slurm-state keep-partitions:           runs before each stop.
set -eu
roles='' slurm_user='' local_state='' state=''
# shellcheck source=/dev/null
. /etc/slurm/settings
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh
umask 077

fail() { echo "$*" >&2; exit 1; }

work_folder() {
  work=$(mktemp -d /var/lib/slurm/state.XXXXXX)
  trap 'rm -rf "$work"' EXIT
}

save() (
  work_folder
  mariadb-dump --single-transaction --routines --add-drop-database --databases slurm_acct_db > "$work/accounting.sql"
  # The controller writes its state at most five seconds after a change.
  sleep 6
  # A file may vanish during the copy.
  for try in 1 2 3 4 5; do
    rm -rf "$work/jobs"
    if cp -a "$state/." "$work/jobs"; then break; fi
    [ $try -lt 5 ] || fail "cannot copy $state"
  done
  for list in accounts limits.set; do cat /var/lib/slurm/$list > "$work/$list" 2> /dev/null || true; done
  tar -C "$work" -cz accounting.sql jobs accounts limits.set
)

# restore all|accounting
restore() {
  work_folder
  if ! tar -C "$work" -xz || [ ! -s "$work/accounting.sql" ] || [ ! -d "$work/jobs" ]; then
    fail "the input is not a file of \`slurm-state save\`; nothing was changed"
  fi
  installed=$(slurmctld -V | cut -d ' ' -f 2)
  if saved=$(release_of_state "$work/jobs") && ! understands "$installed" "$saved"; then
    fail "Slurm $installed cannot read a state of $saved; nothing was changed. See \"Upgrade Slurm\" in the manual"
  fi
  if [ "$1" = all ]; then
    if [ -e "$work/jobs/clustername" ] && [ -e "$state/clustername" ] &&
      [ "$(cut -d '|' -f 1 "$work/jobs/clustername")" != "$(cut -d '|' -f 1 "$state/clustername")" ]; then
      fail "the file belongs to a cluster with another name; nothing was changed"
    fi
    if systemctl is-active --quiet slurmctld && [ -n "$(squeue -ha -o %i)" ]; then
      fail "this cluster has jobs, which would be lost; cancel them, or use \`restore-accounting\`"
    fi
    if scontrol ping 2> /dev/null | grep -q 'backup.* UP'; then
      fail "the backup controller would overwrite the jobs; stop slurmctld there first"
    fi
  fi
  before=/var/lib/slurm/before-restore-$(date +%Y%m%d-%H%M%S).tar.gz
  save > "$before"
  echo "the present state is saved in $before"
  systemctl stop slurmctld slurmdbd
  mariadb < "$work/accounting.sql"
  if [ "$1" = all ]; then
    find "$state/" -mindepth 1 -delete
    cp -a "$work/jobs/." "$state/"
    chown -R "$slurm_user:" "$state/"
  fi
  slurm-start slurmdbd
  slurm-start slurmctld
  # All that the cluster file has set, then or now, is applied again, so that no user or right returns.
  (
    flock 9
    for list in accounts limits.set; do
      cat "$work/$list" /var/lib/slurm/$list 2> /dev/null | sed '/^#/d; / blocked$/!s/ [^ ]*$/ restored/' | sort -u > "$work/merged"
      cp "$work/merged" /var/lib/slurm/$list
    done
    rm -f /var/lib/slurm/limits.applied
  ) 9> /run/slurm-limits.lock
  slurm-limits
}

record=/var/lib/slurm/state-folder

# Moves the jobs when `state_folder` has changed. A controller that started without them would end them on the nodes.
prepare() {
  slurm-node configure
  rm -f /run/slurm-start.closed
  if [ "$state" != "$local_state" ]; then
    slurm-shares wait
    slurm-shares check "$state"
  fi
  case $roles in *" head "*) ;; *) return 0 ;; esac
  last=$(cat $record 2> /dev/null) || last=$local_state
  [ -d "$state" ] || install -d -m 700 -o "$slurm_user" "$state"
  if [ "$last" != "$state" ]; then
    [ "$last" = "$local_state" ] || [ -d "$last" ] || fail "fatal: the jobs were in $last, which is missing; share it again"
    if [ -e "$last/job_state" ]; then
      if [ -e "$state/job_state" ] && ! cmp -s "$last/job_state" "$state/job_state"; then
        fail "fatal: both $last and $state have jobs; empty the folder that is outdated"
      fi
      cp -a "$last/." "$state/"
      sync -f "$state"
    fi
    chown "$slurm_user:" "$state"
    chmod 700 "$state"
    echo "$state" > $record
    [ ! -e "$last/job_state" ] || mv "$last/job_state" "$last/job_state.moved"
  fi
}

# A controller that starts knows only the partitions of slurm.conf, and ends the jobs of others.
keep_partitions() {
  conf=/etc/slurm/slurm.conf
  case $roles in *" head "*) ;; *) return 0 ;; esac
  # After an edit, the file has them already. A controller that has crashed cannot be asked.
  [ ! -e /run/slurm-start.closed ] && [ -n "${MAINPID:-}" ] || return 0
  shown=$(timeout 20 scontrol --all --oneliner show partitions)

  closed=$(echo "$shown" | partitions_closed_by_hand $conf | xargs)
  awk -v closed="$closed" '
    BEGIN { for (i = split(closed, words); i > 0; i -= 2) state["PartitionName=" words[i - 1]] = words[i] }
    /# by hand$/ { next }
    /^PartitionName=/ { sub(/ State=[A-Za-z]*/, " State=" ($1 in state ? state[$1] : "UP")) }
    { print }' $conf > $conf.new
  echo "$shown" | partitions_made_by_hand $conf | while read -r name nodes options; do
    nodes=$(sed -n 's/^NodeName=\([^ ]*\).*/\1/p' $conf | grep -xF "$(echo "$nodes" | tr , '\n')" | paste -sd ,)
    echo "PartitionName=$name Nodes=${nodes:-\"\"} $options # by hand"
  done >> $conf.new

  chmod 644 $conf.new
  if [ "$(sort $conf)" != "$(sort $conf.new)" ] && SLURM_CONF=$conf.new scontrol show hostnames none > /dev/null; then
    sync $conf.new
    mv $conf.new $conf
  fi
  rm -f $conf.new
}

case ${1:-} in
save)
  [ ! -t 1 ] || fail "redirect the output to a file"
  save
  ;;
restore) restore all ;;
restore-accounting) restore accounting ;;
prepare) prepare ;;
keep-partitions) keep_partitions ;;
# A unit file of version 0.3 may still call it.
check) ;;
*) echo "usage: slurm-state save > FILE | restore < FILE | restore-accounting < FILE" >&2; exit 2 ;;
esac
