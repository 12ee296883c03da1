#!/bin/bash
# Keeps a node from starting its applications before the server accepts its logins. The server learns of a new node or password
# during the same run.
#   known       succeeds if the server has accepted the present logins before
#   accepted    waits until it accepts them
set -euo pipefail
record=/var/lib/postgresql-client/accepted
logins() { cat /etc/postgresql-client/*.env | sha256sum; }

known() { [ "$(cat $record 2> /dev/null)" = "$(logins)" ]; }

accepted() {
  local file answer
  for file in /etc/postgresql-client/*.env; do
    # shellcheck source=/dev/null
    until answer=$(set -a; . "$file"; PGCONNECT_TIMEOUT=5 psql --no-psqlrc --no-password --command '' 2>&1); do
      if ((SECONDS > 180)); then echo "$answer" >&2; exit 1; fi
      sleep 0.5
    done
  done
  install -d -m 700 "${record%/*}"
  logins > $record
}

case $#:${1-} in
  1:known | 1:accepted) "$1" ;;
  *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
