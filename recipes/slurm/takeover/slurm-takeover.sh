#!/bin/sh
# slurm-takeover: saves the accounting of a Slurm that was installed by hand, and prepares the head to continue it. It can be repeated.
set -eu
cluster='' continues='' local_state='' state='' foreign_state='' foreign_database=''
# shellcheck source=/dev/null
. /etc/slurm/settings
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh
# shellcheck source=/dev/null
. /usr/local/lib/slurm/takeover.sh
# A link to the folder in which the recipe's `bootcmd` has saved /etc/slurm. The daemons do not start while it exists.
pending=/var/lib/slurm-takeover
first_job=/var/lib/slurm/first-job-id
umask 077

saved=$(readlink $pending) || exit 0
# `existing_cluster` has left the file after a failed attempt.
[ "$continues" = yes ] || exec rm $pending
read_foreign "$saved/etc"

# step NAME: runs that function, unless an earlier attempt has completed it.
step() {
  [ ! -e "$saved/$1.done" ] || return 0
  "$1"
  sync --file-system "$saved"
  touch "$saved/$1.done"
  sync "$saved"
}

examine() {
  obstacle=$(takeover_obstacle "$cluster" "$(slurmctld -V | cut -d ' ' -f 2)")
  if [ -z "$obstacle" ] && [ "$foreign_database" != slurm_acct_db ]; then
    tables=$(count_tables "$foreign_database" "${cluster}_job_table")
    [ "$tables" = 0 ] || [ "$(count_tables slurm_acct_db)" = 0 ] || obstacle="both $foreign_database and slurm_acct_db exist"
  fi
  [ -z "$obstacle" ] || { echo "$obstacle; the accounting was not changed" >&2; exit 1; }
}

# slurmdbd also converts a database that has only other clusters. An error must not count as an empty one.
dump_accounting() {
  database=$foreign_database
  tables=$(count_tables "$database" "${cluster}_job_table")
  if [ "$tables" = 0 ]; then
    database=slurm_acct_db
    tables=$(count_tables $database)
  fi
  [ "$tables" = 0 ] || MUSTER_BACKUP_FOLDER=$saved /usr/local/lib/slurm/dump save "$database"
}

# The former database stays as it is.
copy_accounting() {
  tables=$(count_tables "$foreign_database" "${cluster}_job_table")
  [ "$foreign_database" != slurm_acct_db ] && [ "$tables" != 0 ] || return 0
  sql 'DROP DATABASE IF EXISTS slurm_acct_db; CREATE DATABASE slurm_acct_db'
  grep -avE '^(USE|CREATE DATABASE|/\*![0-9]* DROP DATABASE|ALTER DATABASE) ' "$saved/databases.sql" |
    mariadb --binary-mode --max-allowed-packet=1G slurm_acct_db
  # The recipe's settings let a power cut undo the last second.
  sql 'FLUSH ENGINE LOGS'
}

# The header of the saved jobs has the next number, which also counts jobs that the accounting has purged or missed.
continue_numbers() {
  next=0 recorded=0
  if [ -n "$foreign_state" ] && [ -s "$foreign_state/job_state" ]; then
    next=$(od -An -tu4 --endian=big -j31 -N4 "$foreign_state/job_state" | tr -d ' ')
  fi
  tables=$(count_tables slurm_acct_db "${cluster}_job_table")
  if [ "$tables" != 0 ]; then recorded=$(sql "SELECT IFNULL(MAX(id_job), 0) FROM slurm_acct_db.\`${cluster}_job_table\`"); fi
  echo $((next > recorded ? next : recorded + 1)) > $first_job
  sync $first_job
}

# The state names nodes and plugins that the cluster may lack. In any other folder, it can stay.
move_state() {
  [ -n "$foreign_state" ] || return 0
  for folder in "$local_state" "$state"; do
    [ -d "$folder" ] || continue
    mkdir -p "$saved/state$folder"
    find "$folder/" -mindepth 1 -maxdepth 1 -exec mv --backup=numbered -t "$saved/state$folder" {} +
  done
}

systemctl start mariadb
step examine
systemctl stop slurmctld slurmdbd
step dump_accounting
step copy_accounting
step continue_numbers
step move_state
rm $pending
echo "$cluster continues with job $(cat $first_job); its former settings and accounting are saved in $saved"
