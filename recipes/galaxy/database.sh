#!/bin/sh
# Creates the account and the database of Galaxy in PostgreSQL. It refuses those that it has not created.
# With the argument `keep`, it only refuses a change to an empty SQLite database.
set -eu
cd /
if [ "${1-}" = keep ]; then
  if [ -e /var/lib/galaxy/galaxy.sqlite ] || grep -q '^ *database_connection: postgresql' /etc/galaxy/galaxy.yml; then exit 0; fi
  echo "The accounts and histories are in PostgreSQL, and are not converted. Set the variable \`postgresql\` again." >&2
  exit 1
fi
if [ -e /var/lib/galaxy/galaxy.sqlite ]; then
  echo "The accounts and histories are in /var/lib/galaxy/galaxy.sqlite, and are not converted." >&2
  echo "Remove the variable \`postgresql\` to keep them, or replace the node to begin without them." >&2
  exit 1
fi
until pg_isready --quiet; do sleep 1; done
sql() { /usr/sbin/runuser -u postgres -- psql --no-psqlrc --tuples-only --no-align --quiet --command "$1"; }
mark='Created by the recipe galaxy of Muster'
owner=$(sql "SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = 'galaxy'")
account=$(sql "SELECT coalesce(shobj_description(oid, 'pg_authid'), 'other') FROM pg_roles WHERE rolname = 'galaxy'")
if [ "${owner:-galaxy}" != galaxy ] || [ "${account:-$mark}" != "$mark" ]; then
  echo "PostgreSQL already has an account or a database with the name galaxy. Rename them, or use another machine." >&2
  exit 1
fi
[ -n "$account" ] || sql "CREATE ROLE galaxy LOGIN; COMMENT ON ROLE galaxy IS '$mark'"
[ -n "$owner" ] || sql "CREATE DATABASE galaxy OWNER galaxy ENCODING 'UTF8' LOCALE 'C.UTF-8' TEMPLATE template0"
# A volume outlasts the machine and its database. An empty database numbers its datasets from 1 again.
if mountpoint --quiet /srv/galaxy && [ -n "$(find /srv/galaxy/shared/datasets -type f -print -quit 2>/dev/null)" ] &&
  [ -z "$(/usr/sbin/runuser -u postgres -- psql --no-psqlrc --tuples-only --no-align --command "SELECT to_regclass('dataset')" galaxy)" ]; then
  echo "The database is empty, so new datasets would overwrite those in /srv/galaxy/shared/datasets." >&2
  echo "Restore the database, or move that folder away. Then run \`muster up\`." >&2
  exit 1
fi
