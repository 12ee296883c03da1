# shellcheck shell=sh
# Functions that examine a Slurm that was installed by hand. They change nothing, and need those of read.sh.

# read_foreign FOLDER: sets variables from the slurm.conf and slurmdbd.conf in this folder. They are empty if there is none.
# shellcheck disable=SC2034
read_foreign() {
  foreign_conf=$(with_includes "$1/slurm.conf")
  foreign_name=$(echo "$foreign_conf" | setting ClusterName | tr -d '"' | tr '[:upper:]' '[:lower:]')
  foreign_state=$(echo "$foreign_conf" | setting StateSaveLocation | tr -d '"')
  [ -z "$foreign_conf" ] || foreign_state=${foreign_state:-/var/spool}
  foreign_accounting=$(echo "$foreign_conf" | setting AccountingStorageType)
  foreign_database=$(with_includes "$1/slurmdbd.conf" | setting StorageLoc | tr -d '"')
  foreign_database=${foreign_database:-slurm_acct_db}
}

sql() { mariadb --batch --skip-column-names --execute "$1"; }

# count_tables DATABASE [NAME]
count_tables() { sql "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = '$1' AND '${2:-}' IN ('', table_name)"; }

# has_table NAME: in the former accounting. It is also false if MariaDB does not answer.
has_table() { [ "$(count_tables "$foreign_database" "$1" 2> /dev/null)" = 1 ]; }

# has_history CLUSTER
has_history() { has_table "$1_job_table"; }

# protocol_of_state FOLDER: the number of the release that has saved the jobs there, as release_number counts.
protocol_of_state() { od -An -tu1 -j21 -N1 "$1/job_state" 2> /dev/null | tr -d ' '; }

# The newest layout of the database that a release knows.
layout_of_release() {
  case $(release_number "$1") in
  38) echo 12 ;;
  39) echo 13 ;;
  40 | 41) echo 15 ;;
  42 | 43 | 44) echo 16 ;;
  *) echo 999 ;;
  esac
}

# version_obstacle CLUSTER VERSION: prints why Slurm in this version cannot continue, if so.
version_obstacle() (
  own=$(release_number "$2")
  saved=
  [ -z "$foreign_state" ] || saved=$(protocol_of_state "$foreign_state")
  layout=0 registered=
  if has_table convert_version_table; then
    layout=$(sql "SELECT IFNULL(MAX(version), 0) FROM \`$foreign_database\`.convert_version_table")
  fi
  if has_history "$1"; then
    registered=$(sql "SELECT rpc_version DIV 256 FROM \`$foreign_database\`.cluster_table WHERE name = '$1' AND rpc_version > 0")
  fi
  if [ "${saved:-0}" -gt "$own" ] || [ "${registered:-0}" -gt "$own" ] || [ "$layout" -gt "$(layout_of_release "$2")" ]; then
    echo "the cluster $1 has had a newer Slurm than $2, and cannot be downgraded; get that release with \`own_packages\`"
  elif [ $((own - ${registered:-$own})) -gt $((own >= 42 ? 3 : 2)) ] && [ "$layout" -lt "$(layout_of_release "$2")" ]; then
    echo "the accounting of $1 is too old for Slurm $2; let the slurmdbd of a release between them convert it first"
  fi
)

# takeover_obstacle CLUSTER VERSION: prints why the cluster cannot be continued, if so.
takeover_obstacle() {
  case $foreign_database in
  *[!A-Za-z0-9_-]*) echo "the database $foreign_database has an unusual name; copy it to slurm_acct_db, and set StorageLoc to that" && return ;;
  esac
  if [ -n "$foreign_name" ] && [ "$foreign_name" != "$1" ]; then
    echo "the Slurm of this host is called $foreign_name, not $1; correct \`existing_cluster\`"
  elif [ -d "/var/lib/mysql/$foreign_database" ] && ! sql 'DO 1' 2> /dev/null; then
    echo "its accounting cannot be read; start MariaDB, and let root log in with \`mariadb\`"
  elif [ "$foreign_accounting" = accounting_storage/slurmdbd ] && ! has_history "$1"; then
    echo "MariaDB on this host lacks the accounting of $1; load a dump of it into the database $foreign_database"
  else
    version_obstacle "$1" "$2"
  fi
}
