#!/bin/sh
# Says what another database or password means for the applications.
sql=files/etc/mysql/database.sql
[ "$MUSTER_REASON" = change ] && ! cmp -s "$MUSTER_OLD/$sql" "$MUSTER_NEW/$sql" || exit 0

database() { head -n 1 "$1/$sql" | cut -d '`' -f 2; }
old=$(database "$MUSTER_OLD")
new=$(database "$MUSTER_NEW")

if [ "$old" = "$new" ]; then
  echo "interrupts_work: the user $new gets another password, which its applications need"
else
  echo "interrupts_work: the database $new does not get the tables of $old; that database and its user stay until you drop them"
fi
