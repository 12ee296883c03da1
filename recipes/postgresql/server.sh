#!/bin/sh
# Operates the server on port 5432. Its version is not fixed, since an upgrade of the system leaves the data with the former one.
#   validate           lets the server read the settings in $MUSTER_FILE
#   prepare            gives it a certificate, and makes it read Muster's settings
#   logins             creates the databases and roles, and reads pg_hba.conf again
#   check DATABASE...  succeeds if it has these databases, and their owners can log in
set -eu
cd /
own=/etc/postgresql-common/muster

as_postgres() { setpriv --reuid postgres --regid postgres --init-groups "$@"; }
sql() { as_postgres psql --no-psqlrc --quiet --tuples-only --no-align --set ON_ERROR_STOP=1 --set VERBOSITY=terse "$@"; }

find_server() {
  read -r version name _ _ _ data _ <<END
$(pg_lsclusters --no-header | awk '$3 == 5432')
END
  [ -n "$version" ] || { echo "\`pg_lsclusters\` lists no server on port 5432" >&2; exit 1; }
}

validate() {
  find_server
  as_postgres "/usr/lib/postgresql/$version/bin/postgres" -C port -D "$data" -c "config_file=$MUSTER_FILE" > /dev/null
}

prepare() {
  find_server
  if [ ! -s $own/server.pem ]; then
    (umask 077; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 -subj /CN=postgresql \
      -keyout - -out - 2> /dev/null > $own/server.new)
    chown postgres: $own/server.new
    sync $own/server.new
    mv $own/server.new $own/server.pem
  fi
  echo "include_if_exists = '$own/settings.conf'" > "/etc/postgresql/$version/$name/conf.d/90-muster.conf"
  chmod 644 "/etc/postgresql/$version/$name/conf.d/90-muster.conf"
}

logins() {
  until pg_isready --quiet; do sleep 1; done
  sql --command 'SELECT pg_reload_conf()' --file - < $own/logins.sql > /dev/null
}

check() {
  [ "$(sql --command 'SHOW hba_file')" = $own/pg_hba.conf ] || { echo "the server does not use $own/settings.conf" >&2; exit 1; }
  usable=$(sql --command 'SELECT datname FROM pg_database JOIN pg_roles ON rolname = datname WHERE rolcanlogin')
  for database; do
    echo "$usable" | grep -qx "$database" || { echo "the database $database is missing, or its role cannot log in" >&2; exit 1; }
  done
}

case ${1-} in
  validate | prepare | logins | check) "$@" ;;
  *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
