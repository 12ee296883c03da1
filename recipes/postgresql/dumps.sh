#!/bin/bash
# Saves, loads and verifies the dumps of all databases in $MUSTER_BACKUP_FOLDER. Each dump is one moment of its database.
#   save      dumps the roles and the databases
#   load      replaces the databases that have a dump, but only if all dumps load; it leaves the others
#   verify    loads the dumps into a temporary server in $MUSTER_SCRATCH
set -euo pipefail
umask 077
cd /
folder=${MUSTER_BACKUP_FOLDER-}

as_postgres() { setpriv --reuid postgres --regid postgres --init-groups "$@"; }
sql() { as_postgres psql --no-psqlrc --quiet --tuples-only --no-align --set ON_ERROR_STOP=1 --dbname template1 "$@"; }

save() {
  local database file
  sql --record-separator-zero --command "SELECT datname FROM pg_database WHERE datallowconn AND datname !~ '^(template1$|muster_loading_)'" > "$folder/names"
  while IFS= read -r -d '' database; do
    file=$(dump_of "$database")
    PGDATABASE=$database as_postgres pg_dump --format=custom --compress=0 --create > "$file"
  done < "$folder/names"
  # Afterwards, so that it has all roles that the dumps name.
  as_postgres pg_dumpall --roles-only > "$folder/roles.sql"
}

# A name can have any character.
key_of() { printf %s "$1" | sha256sum | cut -c 1-16; }
dump_of() { echo "$folder/$(key_of "$1").dump"; }

import_roles() {
  # shellcheck disable=SC2016
  local create='s/^CREATE ROLE \(.*\);$/DO $role$ BEGIN CREATE ROLE \1; EXCEPTION WHEN duplicate_object THEN NULL; END $role$;/'
  # Roles that have survived keep their present passwords and rights.
  if [ "${MUSTER_HAS_SURVIVED-}" = 1 ]; then sed -n "${create}p"; else sed "$create"; fi < "$folder/roles.sql" | sql > /dev/null
}

# Prints the statements of a dump that create the database itself, with its owner, rights and settings.
definition_of() {
  pg_restore --create --no-tablespaces --file - "$1" --use-list <(
    pg_restore --create --list "$1" | grep -E '^[0-9]+; [0-9]+ [0-9]+ (DATABASE|(ACL|COMMENT|SECURITY LABEL) - DATABASE) '
  )
}

drop_loaded() {
  sql <<'END'
SELECT format('DROP DATABASE %I WITH (FORCE)', datname) FROM pg_database WHERE datname ~ '^muster_loading_' \gexec
END
}

# Loads each dump under another name. No application can connect to that.
load_aside() {
  local database aside errors
  while IFS= read -r -d '' database; do
    aside=muster_loading_$(key_of "$database")
    definition_of "$(dump_of "$database")" | sed -n "s/^CREATE DATABASE .* WITH TEMPLATE/CREATE DATABASE $aside WITH TEMPLATE/p" | sql
    errors=$(as_postgres pg_restore --exit-on-error --no-tablespaces --dbname "$aside" < "$(dump_of "$database")" 2>&1) && continue
    drop_loaded
    printf '%s\n' "$errors" "the dump of $database does not load, so no database is replaced: ${errors%%$'\n'*}" >&2
    exit 1
  done < "$folder/names"
}

load() {
  local database
  drop_loaded
  import_roles
  load_aside
  while IFS= read -r -d '' database; do
    sql --set "name=$database" --set "aside=muster_loading_$(key_of "$database")" <<'END'
SET client_min_messages = error;
DROP DATABASE IF EXISTS :"name" WITH (FORCE);
ALTER DATABASE :"aside" RENAME TO :"name";
END
    definition_of "$(dump_of "$database")" | sed '/^CREATE DATABASE /d' | sql > /dev/null
  done < "$folder/names"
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
  MUSTER_HAS_SURVIVED=0 load
}

case $#:${1-} in
  1:save | 1:load | 1:verify) : "${MUSTER_BACKUP_FOLDER:?}"; "$1" ;;
  *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
