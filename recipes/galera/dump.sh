#!/bin/bash
# Saves, loads and verifies dumps of MariaDB in $MUSTER_BACKUP_FOLDER. The recipes `galera` and `slurm` both use it.
#   save [DATABASE]    dumps this database, or all of them with the accounts
#   load [USER]        replaces the same by the dump; accounts stay if $MUSTER_HAS_SURVIVED is set, and are otherwise
#                      loaded as locked, apart from USER@'%'
#   unlock             unlocks the accounts that /var/backups/galera-unlock.sql still lists
#   verify [SQL]       loads the dump into a temporary server in $MUSTER_SCRATCH, and runs the statement there
set -euo pipefail
umask 077
databases=${MUSTER_BACKUP_FOLDER-}/databases.sql
accounts=${MUSTER_BACKUP_FOLDER-}/accounts.sql
grants=${MUSTER_BACKUP_FOLDER-}/grants.sql
connection=()
unlocking=/var/backups/galera-unlock.sql
warning=/run/muster/warnings/galera-accounts

# These belong to the installation of each node.
own_databases="'information_schema', 'performance_schema', 'mysql', 'sys', '#mysql50#lost+found'"
own_accounts="host = 'localhost' AND user IN ('root', 'mysql', 'mariadb.sys', 'debian-sys-maint')"
account="IF(is_role = 'Y', QUOTE(user), CONCAT(QUOTE(user), '@', QUOTE(host)))"
is_public="is_role = 'Y' AND user = 'PUBLIC'"

fail() { echo "$*" >&2; exit 1; }
sql() { mariadb "${connection[@]}" --batch --raw --skip-column-names --binary-mode --max-allowed-packet=1G --default-character-set=utf8mb4 "$@"; }

# run_generated QUERY: runs the statements that the query returns.
run_generated() { sql --execute "$1" | sql; }

# A member that is cut off, or still catches up, has old data.
require_current_data() {
  local state
  [ "$(sql --execute "SHOW GLOBAL VARIABLES LIKE 'wsrep_on'" | cut -f 2)" = ON ] || return 0
  state=$(sql --execute "SHOW STATUS LIKE 'wsrep_local_state_comment'" | cut -f 2)
  [ "$state" = Synced ] || fail "this member of Galera is not in sync; its state is $state"
  sql --execute 'SET SESSION wsrep_sync_wait = 1; SELECT COUNT(*) FROM mysql.db' > /dev/null
}

require_complete_dump() {
  tail -n 1 "$databases" | grep -q '^-- Dump completed' || fail "the dump is not complete"
}

# Galera replicates no locks of tables, and limits the size of a transaction.
dump() {
  mariadb-dump --single-transaction --routines --events --hex-blob --max-allowed-packet=1G --default-character-set=utf8mb4 \
    --skip-add-locks --skip-no-autocommit --skip-dump-date --add-drop-database "$@" > "$databases"
}

# As statements, since Galera does not replicate writes to the tables of accounts.
save_accounts() {
  local others="FROM mysql.user WHERE NOT ($own_accounts)"
  {
    sql --execute "SELECT CONCAT('CREATE ROLE ', $account) $others AND is_role = 'Y' AND NOT ($is_public)"
    run_generated "SELECT CONCAT('SHOW CREATE USER ', $account, ';') $others AND is_role = 'N'"
  } | sed 's/$/;/' > "$accounts"
  run_generated "SELECT CONCAT('SHOW GRANTS FOR ', $account, ';') $others" | sed 's/$/;/' > "$grants"
}

save() {
  local selection=(--databases "${1-}") try
  [ $# = 1 ] || selection=(--all-databases --dump-history --ignore-database={mysql,sys,'#mysql50#lost+found'})
  # A change of a table's definition ends the dump.
  for try in 1 2 3; do
    require_current_data
    if dump "${selection[@]}"; then break; fi
    [ $try != 3 ] || exit 1
    sleep 2
  done
  require_complete_dump
  [ $# = 1 ] || save_accounts
  require_current_data
}

drop_databases() {
  run_generated "SELECT 'SET foreign_key_checks = 0;';
    SELECT CONCAT('DROP DATABASE \`', REPLACE(schema_name, '\`', '\`\`'), '\`;')
    FROM information_schema.schemata WHERE schema_name NOT IN ($own_databases)"
}

drop_accounts() {
  run_generated "SELECT IF($is_public, 'REVOKE ALL PRIVILEGES, GRANT OPTION FROM PUBLIC;',
    CONCAT('DROP ', IF(is_role = 'Y', 'ROLE ', 'USER '), $account, ';')) FROM mysql.user WHERE NOT ($own_accounts)"
}

# MariaDB keeps the grants for a table, column or routine that was dropped, but refuses to make them again.
load_grants() {
  local output
  output=$(sql --force < "$grants" 2>&1) || grep -q '^ERROR' <<<"$output" || fail "$output"
  if grep '^ERROR' <<<"$output" | grep -vE '^ERROR (1146|1054|1305) ' >&2; then exit 1; fi
}

# lock_accounts USER: nothing tells which accounts were dropped since the dump, so an administrator has to choose those that return.
lock_accounts() {
  local open="FROM mysql.user JOIN mysql.global_priv USING (user, host) WHERE NOT ($own_accounts) AND is_role = 'N'
    AND NOT (user = '$1' AND host = '%') AND NOT JSON_CONTAINS(priv, '{\"account_locked\": true}')"
  local statements
  statements=$(sql --execute "SELECT CONCAT('ALTER USER ', $account, ' ACCOUNT UNLOCK;') $open")
  [ -n "$statements" ] || return 0
  mkdir -p "${unlocking%/*}" "${warning%/*}"
  echo "$statements" > $unlocking
  sed 's/ UNLOCK;$/ LOCK;/' $unlocking | sql
  printf '%s\n' "the restore has locked the accounts of the backup, since some may have been dropped after it" \
    "delete the lines of such accounts from $unlocking, and run \`/etc/mysql/galera-dump unlock\` on this node" > $warning
}

unlock() {
  [ -e $unlocking ] || fail "no restore has locked accounts on this node"
  sql < $unlocking
  rm -f $unlocking $warning
}

import_data() {
  sql < "$databases"
  [ ! -e "$grants" ] || load_grants
}

load() {
  require_complete_dump
  require_current_data
  # A row takes up to twice its size in the dump.
  packet_bytes=$(sql --execute 'SELECT @@GLOBAL.max_allowed_packet')
  trap 'sql --execute "SET GLOBAL max_allowed_packet = $packet_bytes"' EXIT
  sql --execute 'SET GLOBAL max_allowed_packet = 1073741824'
  [ ! -e "$accounts" ] || drop_databases
  # The server knows of the accounts, passwords and grants that have ended since the dump.
  if [ -n "${MUSTER_HAS_SURVIVED-}" ]; then
    sql < "$databases"
  else
    if [ -e "$accounts" ]; then
      drop_accounts
      sql < "$accounts"
      lock_accounts "${1-}"
    fi
    import_data
  fi
}

verify() {
  # The path of a socket is limited to 107 bytes.
  local socket=/proc/$$/cwd/socket
  # Without symbolic links, the server ignores the folders that tables name, which have the live data.
  local options=(--no-defaults "--datadir=$MUSTER_SCRATCH/data" --skip-symbolic-links --innodb-flush-log-at-trx-commit=0)
  require_complete_dump
  cd "$MUSTER_SCRATCH"
  mariadb-install-db "${options[@]}" --skip-test-db --skip-name-resolve > log 2>&1 || fail "cannot create a temporary server: $(grep -m 1 ERROR log)"
  setpriv --pdeathsig KILL mariadbd "${options[@]}" --user=root --skip-networking "--socket=$socket" --max-allowed-packet=1G \
    "--tmpdir=$MUSTER_SCRATCH" "--secure-file-priv=$MUSTER_SCRATCH" > log 2>&1 &
  server=$!
  trap '{ kill -KILL $server; wait $server; } 2> /dev/null || true' EXIT
  connection=(--no-defaults "--socket=$socket")
  until sql --execute 'DO 1' 2> /dev/null; do
    if ! kill -0 $server 2> /dev/null || ((SECONDS > 600)); then fail "the temporary server does not start: $(grep -m 1 ERROR log)"; fi
    sleep 0.2
  done
  [ ! -e "$accounts" ] || sql < "$accounts"
  import_data
  [ $# = 0 ] || sql --execute "$1"
}

case ${1-} in
  save | load | verify) : "${MUSTER_BACKUP_FOLDER:?}"; "$@" ;;
  unlock) unlock ;;
  *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
