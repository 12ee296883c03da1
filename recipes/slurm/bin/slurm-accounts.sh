#!/bin/sh
# slurm-accounts CLUSTER: brings the accounting in line with /etc/slurm/accounts. What was added or blocked by hand stays;
# who was on the list and is no more may submit no more, and what they used stays on record.
set -eu
cluster=$1
list=/var/lib/slurm/accounts.wanted
before=/var/lib/slurm/accounts
touch $before

if [ -z "$(sacctmgr -nP show cluster "$cluster" format=cluster)" ]; then
  sacctmgr -i add cluster "$cluster"
fi
known=$(sacctmgr -nP show assoc cluster="$cluster" format=account,user,maxsubmitjobs)
knows() { echo "$known" | grep -q "^$1"; }
# submits USER ACCOUNT NUMBER: how many jobs may be in the queue; -1 is any number.
submits() { sacctmgr -i modify user where name="$1" account="$2" cluster="$cluster" set maxsubmitjobs="$3"; }
has_jobs() {
  systemctl is-active --quiet slurmctld && [ -n "$(squeue -h -a -u "$1" -A "$2" -o %i)" ]
}

grep -v '^#' "$list" | while read -r user account level; do
  if ! knows "$account||"; then
    sacctmgr -i add account "$account" cluster="$cluster"
    known="$known
$account||"
  fi
  if ! knows "$account|$user|"; then
    sacctmgr -i add user "$user" account="$account" cluster="$cluster"
  elif grep -qxF "$user $account blocked" $before; then
    if knows "$account|$user|0\$"; then submits "$user" "$account" -1; fi
  elif [ "$(grep "^$user " "$list")" = "$(grep "^$user " $before)" ]; then
    continue
  fi
  now=$(sacctmgr -nP show user "$user" format=defaultaccount,admin)
  if [ "$now" != "$account|$level" ]; then
    sacctmgr -i modify user where name="$user" cluster="$cluster" set defaultaccount="$account"
    sacctmgr -i modify user where name="$user" set adminlevel="$level"
  fi
done

cp "$list" "$before.new"
if [ -e "$before" ]; then
  grep -v '^#' "$before" | while read -r user account level; do
    if grep -q "^$user $account " "$list" || ! knows "$account|$user|"; then continue; fi
    if ! grep -q "^$user " "$list" && [ "$(sacctmgr -nP show user "$user" format=admin)" != None ]; then
      sacctmgr -i modify user where name="$user" set adminlevel=None
    fi
    # An account with jobs cannot be taken away. They go on, no more are taken, and the next run takes it away. The accounting hears
    # of new jobs a moment later than the controller, and would let go of an account that has one.
    said="$user has jobs"
    if has_jobs "$user" "$account" ||
      ! said=$(sacctmgr -i delete user "$user" account="$account" cluster="$cluster" 2>&1); then
      knows "$account|$user|0\$" || submits "$user" "$account" 0 || { echo "$said" >&2; exit 1; }
      echo "$user $account blocked" >> "$before.new"
      echo "$user submits no more for $account; jobs that are in the queue go on"
    fi
  done
fi
mv "$before.new" "$before"
