#!/bin/bash
# Saves, loads and verifies the dump of one database of PostgreSQL in $MUSTER_BACKUP_FOLDER.
#   save DATABASE      dumps it, with the names of all roles
#   load DATABASE      replaces it; roles that are missing are created without a login
#   verify DATABASE    loads the dump into a temporary server in $MUSTER_SCRATCH
set -euo pipefail
umask 077
cd /
dump=${MUSTER_BACKUP_FOLDER-}/database.dump
roles=${MUSTER_BACKUP_FOLDER-}/roles.sql

as_postgres() { setpriv --reuid postgres --regid postgres --init-groups "$@"; }
sql() { as_postgres psql --no-psqlrc --quiet --tuples-only --no-align --set ON_ERROR_STOP=1 --dbname postgres "$@"; }

save() {
  as_postgres pg_dump --format=custom --compress=0 --create "$1" > "$dump"
  # Owners and grants need them.
  sql > "$roles" <<'END'
SELECT format('DO %L;', format('BEGIN CREATE ROLE %I; EXCEPTION WHEN duplicate_object THEN NULL; END', rolname))
FROM pg_roles WHERE rolname !~ '^pg_' ORDER BY rolname
END
}

import() {
  sql < "$roles"
  as_postgres pg_restore --create --exit-on-error --no-tablespaces --dbname postgres < "$dump"
}

load() {
  # Reads all of it before anything is deleted.
  pg_restore --file /dev/null < "$dump"
  as_postgres dropdb --if-exists --force "$1"
  import
}

verify() {
  local programs
  programs=$(printf '%s\n' /usr/lib/postgresql/*/bin/initdb | sort --version-sort | tail -n 1)
  programs=${programs%/*}
  # The server does not run as root, and cannot pass the folders above its own, so it gets that as a descriptor.
  install -d -o postgres -g postgres -m 700 "$MUSTER_SCRATCH/server"
  exec 3< "$MUSTER_SCRATCH/server"
  export PGHOST=/proc/self/fd/3 PGDATA=/proc/self/fd/3/data PGPORT=5432
  as_postgres "$programs/initdb" --no-sync --auth=peer --locale=C.UTF-8 > /dev/null
  setpriv --reuid postgres --regid postgres --init-groups --pdeathsig QUIT \
    "$programs/postgres" -c listen_addresses= -c "unix_socket_directories=$PGHOST" -c fsync=off > "$MUSTER_SCRATCH/log" 2>&1 &
  server=$!
  trap '{ kill -QUIT $server; wait $server; } 2> /dev/null || true' EXIT
  until pg_isready --quiet; do
    if ! kill -0 $server 2> /dev/null || ((SECONDS > 600)); then tail -n 1 "$MUSTER_SCRATCH/log" >&2; exit 1; fi
    sleep 0.2
  done
  import
  sql --dbname "$1" --command ''
}

case $#:${1-} in
  2:save | 2:load | 2:verify) : "${MUSTER_BACKUP_FOLDER:?}"; "$@" ;;
  *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
