#!/bin/sh
# slurm-state save > FILE:               writes the accounting and the state of the jobs, while Slurm runs.
# slurm-state restore < FILE:            replaces both, on a head without jobs.
# slurm-state restore-accounting < FILE: replaces only the accounting.
# slurm-state save-PART | load-PART | verify-PART: the same for Muster's backups; PART is `accounting` or `jobs`.
# slurm-state finish-restore:            holds all jobs and accepts new ones again, after a restore that was given up.
# slurm-state prepare:                   runs before each start of slurmctld.
# slurm-state keep-partitions:           runs before each stop.
set -eu
cluster='' roles='' slurm_user='' local_state='' state='' limits_before_restore=''
# shellcheck source=/dev/null
. /etc/slurm/settings
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh
umask 077
# The ids that have changed since the backup of the jobs, until their restore has ended.
restored_ids=/var/lib/slurm/ids-of-restore

fail() { echo "$*" >&2; exit 1; }

work_folder() {
  work=$(mktemp -d /var/lib/slurm/state.XXXXXX)
  trap 'rm -rf "$work"' EXIT
}

# copy_jobs FOLDER: comes before the dump. A job refers to its row in the accounting, and gets no other if that is missing.
copy_jobs() {
  # The controller writes its state at most five seconds after a change.
  sleep 6
  # A file may vanish during the copy, or be missing while the controller replaces it.
  for try in 1 2 3 4 5; do
    rm -rf "$1/jobs"
    if cp -a "$state/." "$1/jobs" && ! lacks_state_file "$1/jobs"; then return; fi
    sleep 1
  done
  fail "cannot copy $state in $try attempts"
}

lacks_state_file() {
  for file in job_state node_state part_state; do
    if [ -e "$state/$file" ] && [ ! -e "$1/$file" ]; then return 0; fi
  done
  return 1
}

# copy_lists FOLDER: saves what the cluster file has set in the accounting.
copy_lists() {
  for list in accounts limits.set; do cat /var/lib/slurm/$list > "$1/$list" 2> /dev/null || true; done
}

# All that the cluster file has set, then or now, is applied again, so that no user or right returns.
apply_lists() {
  (
    flock 9
    for list in accounts limits.set; do
      cat "$1/$list" /var/lib/slurm/$list 2> /dev/null | sed '/^#/d; / blocked$/!s/ [^ ]*$/ restored/' | sort -u > /var/lib/slurm/merged
      mv /var/lib/slurm/merged /var/lib/slurm/$list
    done
    rm -f /var/lib/slurm/limits.applied
  ) 9> /run/slurm-limits.lock
  slurm-limits
}

installed_release() { slurmctld -V | cut -d ' ' -f 2; }

# require_release VERSION
require_release() {
  understands "$(installed_release)" "$1" ||
    fail "Slurm $(installed_release) cannot read a state of $1; nothing was changed. See \"Upgrade Slurm\" in the manual"
}

# replace_jobs FOLDER
replace_jobs() {
  find "$state/" -mindepth 1 -delete
  cp -a "$1/jobs/." "$state/"
  chown -R "$slurm_user:" "$state/"
}

# Since 24.11, the controller refuses a database that has another id for the cluster. Without an id, it takes that one.
forget_cluster_id() { [ ! -e "$state/clustername" ] || sed -i 's/|.*//' "$state/clustername"; }

save() (
  work_folder
  copy_jobs "$work"
  mariadb-dump --single-transaction --routines --add-drop-database --databases slurm_acct_db > "$work/accounting.sql"
  copy_lists "$work"
  tar -C "$work" -cz accounting.sql jobs accounts limits.set
)

# restore all|accounting
restore() {
  work_folder
  if ! tar -C "$work" -xz || [ ! -s "$work/accounting.sql" ] || [ ! -d "$work/jobs" ]; then
    fail "the input is not a file of \`slurm-state save\`; nothing was changed"
  fi
  if saved=$(release_of_state "$work/jobs"); then require_release "$saved"; fi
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
  skip_used_rows
  if [ "$1" = all ]; then
    replace_jobs "$work"
    rm -f "$limits_before_restore" $restored_ids
  fi
  forget_cluster_id
  slurm-start slurmdbd
  slurm-start slurmctld
  apply_lists "$work"
  if [ "$1" = all ]; then close_lost_jobs; fi
}

dump=/usr/local/lib/slurm/dump
jobs_table="slurm_acct_db.\`${cluster}_job_table\`"
steps_table="slurm_acct_db.\`${cluster}_step_table\`"
early_copies=/var/lib/slurm/jobs-before-dump
early_copy=$early_copies/${MUSTER_BACKUP_RUN:-$$}

# Jobs that are newer than the dump would write to the rows of later jobs, if those got the same numbers.
skip_used_rows() {
  tables=$(mariadb -Ne "SHOW TABLES LIKE '%\_job\_table'" slurm_acct_db)
  for table in $tables; do
    mariadb -e "ALTER TABLE \`$table\` AUTO_INCREMENT = $(date +%s)000" slurm_acct_db
  done
}

# A backup saves the accounting first, so this takes the copy for `save-jobs` of the same run.
save_accounting() {
  rm -rf $early_copies
  if [ "$state" = "$local_state" ]; then
    work_folder
    if (copy_jobs "$work"); then mkdir -p "$early_copy" && mv "$work/jobs" "$early_copy"; fi
  fi
  $dump save slurm_acct_db
  copy_lists "$MUSTER_BACKUP_FOLDER"
  installed_release > "$MUSTER_BACKUP_FOLDER/release"
  # After a restore that was given up, the dump has limits of 0 in place of these.
  [ ! -e "$limits_before_restore" ] || cp "$limits_before_restore" "$MUSTER_BACKUP_FOLDER/limits-before-restore"
}

# The early copy stays until the next dump, since the timer repeats this if the backup fails.
save_jobs() {
  if [ -d "$early_copy/jobs" ]; then
    cp -a "$early_copy/jobs" "$MUSTER_BACKUP_FOLDER"
  else
    copy_jobs "$MUSTER_BACKUP_FOLDER"
  fi
}

verify_accounting() {
  require_release "$(cat "$MUSTER_BACKUP_FOLDER/release")"
  $dump verify "SELECT CONCAT(COUNT(*), ' jobs') FROM $jobs_table"
}

# old_ids user|group
old_ids() { [ ! -e $restored_ids ] || awk -v kind="$1" '$1 == kind { print $2 }' $restored_ids; }

# One statement changes all ids of a column, since two accounts may have each other's.
translate_ids() {
  awk -v table="$jobs_table" '
    function update(column, kind) {
      if (kind in cases) print "UPDATE " table " SET " column " = CASE " column cases[kind] " ELSE " column " END;"
    }
    { cases[$1] = cases[$1] " WHEN " $2 " THEN " $3 }
    END { update("id_user", "user"); update("kill_requid", "user"); update("id_group", "group") }' "${MUSTER_ID_MAP:-/dev/null}" | mariadb
}

# The controller stays stopped, since it would report newer jobs. `load-jobs` or the configuration starts it.
load_accounting() {
  require_release "$(cat "$MUSTER_BACKUP_FOLDER/release")"
  systemctl stop slurmctld slurmdbd
  $dump load
  [ ! -e "$MUSTER_BACKUP_FOLDER/limits-before-restore" ] || cp "$MUSTER_BACKUP_FOLDER/limits-before-restore" "$limits_before_restore"
  skip_used_rows
  translate_ids
  forget_cluster_id
  slurm-start slurmdbd
  apply_lists "$MUSTER_BACKUP_FOLDER"
}

verify_jobs() {
  saved_jobs=$MUSTER_BACKUP_FOLDER/jobs
  [ -d "$saved_jobs" ] || fail "the backup has no state of the jobs"
  # A controller that has never run has written nothing.
  [ -e "$saved_jobs/job_state" ] || return 0
  saved=$(release_of_state "$saved_jobs") || fail "the saved state of the jobs has no valid header"
  require_release "$saved"
}

# limit_jobs RUNNING SUBMITTED: for the whole cluster. An empty text is any number.
limit_jobs() {
  said=$(sacctmgr -i modify cluster "$cluster" set GrpJobs="${1:--1}" GrpSubmitJobs="${2:--1}" 2>&1) ||
    case $said in *"Nothing modified"*) ;; *) fail "$said" ;; esac
}

# Reads lines that begin with a job, its user and its group. Prints the jobs that would run under the id of another account.
with_old_ids() {
  awk -v users=" $(old_ids user | xargs) " -v groups=" $(old_ids group | xargs) " '
    NF && (index(users, " " $2 " ") || index(groups, " " $3 " ")) { print $1 }'
}

# Cancels those that cannot be held, and those that would run under the id of another account.
hold_jobs() {
  squeue -ha -t R,S,CF -o %i | xargs -r -n 1 scontrol requeuehold || true
  # This reports an error for the tasks of an array that have ended.
  squeue -ha -t PD -o %F | sort -u | xargs -r -n 100 scontrol hold || true
  queue=$(squeue -ha --array -t PD,R,S,CF -o '%i %U %G %T %Q')
  { echo "$queue" | with_old_ids; echo "$queue" | awk 'NF && ($4 != "PENDING" || $5 != 0) { print $1 }'; } | sort -u | xargs -r scancel
}

# After somebody has lifted the limit: holds the jobs of the backup that still wait, and cancels those with old ids.
hold_waiting_jobs() {
  [ -e $restored_ids ] || return 0
  queue=$(SLURM_TIME_FORMAT=%s squeue -ha --array -t PD,R,S,CF -o '%i %U %G %T %V')
  restored=$(echo "$queue" | awk -v loaded="$(stat -c %Y $restored_ids)" 'NF && $5 < loaded')
  echo "$restored" | awk '$4 == "PENDING" { print $1 }' | xargs -r -n 100 scontrol hold
  echo "$restored" | with_old_ids | xargs -r scancel
  echo "the limits were lifted already, so only the jobs of the backup that still wait are held"
}

# Jobs that only the accounting has would run or wait forever in it. The state 4 is CANCELLED.
close_lost_jobs() {
  now=$(date +%s)
  # Without `--array`, a task that was requeued is listed under the id of its array.
  queue=$(squeue -ha --array -o %A)
  mariadb <<END
UPDATE $jobs_table SET state = 4, time_end = GREATEST(time_submit, time_start)
  WHERE time_end = 0 AND time_submit < $now AND id_job NOT IN ($(echo "${queue:-0}" | sort -u | paste -sd ,));
UPDATE $steps_table AS step JOIN $jobs_table AS job USING (job_db_inx) SET step.state = 4, step.time_end = step.time_start
  WHERE step.time_end = 0 AND job.time_end != 0;
END
}

# Jobs of the backup may have run since, or belong to somebody whose access has ended, so none starts by itself.
load_jobs() {
  verify_jobs
  systemctl stop slurmctld
  if [ ! -e "$limits_before_restore" ]; then
    sacctmgr -nP show cluster "$cluster" format=grpjobs,grpsubmitjobs > "$limits_before_restore.new"
    mv "$limits_before_restore.new" "$limits_before_restore"
  fi
  # A job that was submitted meanwhile would be held with the others.
  limit_jobs 0 0
  cat "${MUSTER_ID_MAP:-/dev/null}" > $restored_ids
  replace_jobs "$MUSTER_BACKUP_FOLDER"
  rm -f "$state/clustername"
  finish_restore
}

finish_restore() {
  [ -e "$limits_before_restore" ] || fail "no restore of the jobs is unfinished"
  slurm-start slurmctld
  running_max=$(sacctmgr -nP show cluster "$cluster" format=grpjobs)
  if [ "$running_max" = 0 ]; then hold_jobs; else hold_waiting_jobs; fi
  close_lost_jobs
  limit_jobs "$(cut -d '|' -f 1 "$limits_before_restore")" "$(cut -d '|' -f 2 "$limits_before_restore")"
  rm -f "$limits_before_restore" $restored_ids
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
  if awaits_jobs; then fail "fatal: a restore would replace the jobs that Slurm accepts now; \`muster up\` continues it"; fi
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
    # The jobs may be those of a former head.
    forget_cluster_id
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
  # This is the controller of a former Slurm.
  [ ! -e /var/lib/slurm-takeover ] || return 0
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
save-accounting) save_accounting ;;
load-accounting) load_accounting ;;
verify-accounting) verify_accounting ;;
save-jobs) save_jobs ;;
load-jobs) load_jobs ;;
verify-jobs) verify_jobs ;;
finish-restore)
  # This folder is there until the restore ends or is given up.
  if ls -d /var/lib/muster-backup/loading/*/jobs > /dev/null 2>&1; then
    fail "the restore would replace the jobs that Slurm accepts now; \`muster up\` continues it"
  fi
  finish_restore
  ;;
prepare) prepare ;;
keep-partitions) keep_partitions ;;
# A drop-in that an earlier configuration has left may call it. `prepare` does its work.
check) ;;
*) echo "usage: slurm-state save > FILE | restore < FILE | restore-accounting < FILE" >&2; exit 2 ;;
esac
