# shellcheck shell=sh
# The check of a change on the head: whether it can continue a Slurm that was installed by hand, and later its name and packages.
for library in read.sh host.sh takeover.sh; do
  # shellcheck source=/dev/null
  . "${0%/*}/$library"
done
old=$MUSTER_OLD/files/etc/slurm
new=$MUSTER_NEW/files/etc/slurm
[ "$MUSTER_REASON" != revert ] && [ -e "$new/slurmdbd.conf" ] || exit 0
cluster='' continues='' client_package='' release='' foreign_name='' foreign_state='' foreign_database=''
# shellcheck source=/dev/null
. "$new/settings"

has_other_packages() {
  [ "$client_package" = slurm-smd-client ] && other=slurm-client || other=slurm-smd-client
  package_version "$other" > /dev/null
}

check_name() {
  before=$(setting ClusterName < "$old/slurm.conf")
  [ "$before" = "$cluster" ] || [ ! -e "$(setting StateSaveLocation < "$old/slurm.conf")/clustername" ] ||
    echo "refuse: Slurm's jobs and history belong to the name $before, not $cluster; keep \`existing_cluster\` as it was"
}

# Debian's package slurmctld cancels all jobs when it is removed.
check_packages() {
  has_other_packages || return 0
  jobs=$(timeout 30 squeue -h -a -o %F)
  [ -z "$jobs" ] || echo "refuse: other packages of Slurm would end all jobs; close the partitions, and wait until the queue is empty"
}

check_programs() {
  for program in /usr/local/bin/sinfo /usr/local/sbin/slurmctld /usr/local/sbin/slurmdbd; do
    [ ! -e $program ] || echo "refuse: $program would hide the program of the package; uninstall that Slurm, and keep its settings and data"
  done
  for unit in slurmctld slurmdbd; do
    [ ! -f /etc/systemd/system/$unit.service ] || echo "refuse: /etc/systemd/system/$unit.service would hide the unit of the package; move it away"
  done
  if has_other_packages; then
    echo "refuse: its Slurm has other packages than $client_package; set \`own_packages\` to match, or remove them without purging"
  fi
  if command -v mysqld > /dev/null && ! command -v mariadbd > /dev/null; then
    echo "refuse: MariaDB would replace MySQL here; dump the accounting, and load it into MariaDB on the head"
  fi
}

check_takeover() {
  check_programs
  version=$(package_version "$client_package" | cut -d . -f 1-2 | grep .) || version=$release
  obstacle=$(takeover_obstacle "$cluster" "$version")
  if [ -n "$obstacle" ]; then
    echo "refuse: $obstacle"
  elif ! has_history "$cluster"; then
    echo "warning: it has no accounting of $cluster, so \`sacct\` will show no earlier jobs"
  elif [ "$foreign_database" != slurm_acct_db ] && [ "$(count_tables slurm_acct_db)" != 0 ]; then
    echo "refuse: the accounting would be copied from $foreign_database to slurm_acct_db, which exists; set StorageLoc in slurmdbd.conf to the one that is current"
  else
    echo "warning: Slurm $version continues the accounting of $cluster with its $(sql "SELECT COUNT(*) FROM \`$foreign_database\`.\`${cluster}_job_table\`") jobs, after a dump to /var/backups"
  fi
  [ -n "$foreign_state" ] || return 0
  echo "warning: the cluster file replaces the nodes, partitions and other settings of its slurm.conf; reservations and the usage for fair share end"
  # Without jobs, the file has only its header.
  if ! pidof -q slurmctld && [ -n "$(find "$foreign_state/job_state" -size +64c 2> /dev/null)" ]; then
    echo "interrupts_work: its queue may have jobs, which are not taken over; start the former slurmctld to see them"
  fi
}

if [ "$MUSTER_REASON" != install ]; then
  [ -e "$old/slurm.conf" ] && [ -e "$old/settings" ] || exit 0
  check_name
  check_packages
  exit 0
fi
read_foreign /etc/slurm
if grep -qs '^# Written by Muster' /etc/slurm/slurm.conf; then exit 0; fi
if [ "$continues" = yes ]; then
  check_takeover
elif [ -n "$foreign_name" ] && [ -e "$foreign_state/job_state" ]; then
  echo "warning: it has had the Slurm cluster $foreign_name; to keep its name, history and job numbers, set \`existing_cluster: $foreign_name\`"
fi
