#!/bin/sh
# dump save|load|verify sqlite|postgresql: does that with a dump of Galaxy's database in $MUSTER_BACKUP_FOLDER.
set -eu
live=/var/lib/galaxy/galaxy.sqlite
saved=${MUSTER_BACKUP_FOLDER:?}/galaxy.sqlite

fail() { echo "$*" >&2; exit 1; }

# The interface for backups reads one state of the database, also while Galaxy writes.
save_sqlite() {
  python3 -c 'import sqlite3, sys
sqlite3.connect(f"file:{sys.argv[1]}?mode=rw", uri=True, timeout=120).backup(sqlite3.connect(sys.argv[2]))' $live "$saved"
}

verify_sqlite() {
  python3 -c 'import sqlite3, sys
database = sqlite3.connect(f"file:{sys.argv[1]}?immutable=1", uri=True)
database.execute("SELECT count(*) FROM dataset")
result = database.execute("PRAGMA integrity_check(1)").fetchone()[0]
sys.exit(None if result == "ok" else result)' "$saved"
}

load_sqlite() {
  install -o galaxy -g galaxy -m 640 "$saved" $live.new
  sync $live.new
  rm -f $live-journal $live-wal $live-shm
  mv $live.new $live
}

run() {
  if [ "$2" = sqlite ]; then "$1_sqlite"; else /etc/galaxy/postgresql-dump "$1" galaxy; fi
}

if [ "$1" != save ]; then
  kind=postgresql
  [ ! -e "$saved" ] || kind=sqlite
  [ $kind = "$2" ] || fail "the backup has a database of $kind, which is not converted; set \`postgresql\` as it was"
fi
[ "$1" != load ] || systemctl stop galaxy
run "$1" "$2"
[ "$1" != load ] || systemctl start galaxy
