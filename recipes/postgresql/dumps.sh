#!/bin/bash
# Saves, loads and verifies the dumps of all databases in $MUSTER_BACKUP_FOLDER. Each dump is one moment of its database.
#   save      dumps the roles and the databases
#   load      replaces the databases that have a dump, and leaves the others
#   verify    loads the dumps into a temporary server in $MUSTER_SCRATCH
set -euo pipefail
umask 077
cd /
folder=${MUSTER_BACKUP_FOLDER-}

as_postgres() { setpriv --reuid postgres --regid postgres --init-groups "$@"; }
sql() { as_postgres psql --no-psqlrc --quiet --tuples-only --no-align --set ON_ERROR_STOP=1 --dbname template1 "$@"; }

save() {
  local database file
  sql --record-separator-zero --command "SELECT datname FROM pg_database WHERE datallowconn AND datname <> 'template1'" > "$folder/names"
  while IFS= read -r -d '' database; do
    file=$(dump_of "$database")
    PGDATABASE=$database as_postgres pg_dump --format=custom --compress=0 --create > "$file"
  done < "$folder/names"
  # Afterwards, so that it has all roles that the dumps name.
  as_postgres pg_dumpall --roles-only > "$folder/roles.sql"
}

# A name can have any character.
dump_of() { echo "$folder/$(printf %s "$1" | sha256sum | cut -c 1-16).dump"; }

import_roles() {
  # shellcheck disable=SC2016
  local create='s/^CREATE ROLE \(.*\);$/DO $role$ BEGIN CREATE ROLE \1; EXCEPTION WHEN duplicate_object THEN NULL; END $role$;/'
  # Roles that have survived keep their present passwords and rights.
  if [ "${MUSTER_HAS_SURVIVED-}" = 1 ]; then sed -n "${create}p"; else sed "$create"; fi < "$folder/roles.sql" | sql > /dev/null
}

import_databases() {
  local database
  while IFS= read -r -d '' database; do
    as_postgres dropdb --if-exists --force --maintenance-db template1 -- "$database" < /dev/null
    as_postgres pg_restore --create --exit-on-error --no-tablespaces --dbname template1 < "$(dump_of "$database")"
  done < "$folder/names"
}

load() {
  local dump
  # Reads all of them before anything is deleted.
  for dump in "$folder"/*.dump; do pg_restore --file /dev/null < "$dump"; done
  import_roles
  # No application may write to a database that is half restored. The reload of the recipe admits them again.
  sql <<'END'
SELECT format('ALTER ROLE %I NOLOGIN', rolname) FROM pg_roles WHERE shobj_description(oid, 'pg_authid') = 'Managed by Muster' \gexec
END
  import_databases
}

verify() {
  local programs
  programs=/usr/lib/postgresql/$(pg_lsclusters --no-header | awk '$3 == 5432 { print $1 }')/bin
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
  MUSTER_HAS_SURVIVED=0 import_roles
  import_databases
}

case $#:${1-} in
  1:save | 1:load | 1:verify) : "${MUSTER_BACKUP_FOLDER:?}"; "$1" ;;
  *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
