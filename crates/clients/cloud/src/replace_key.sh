#!/bin/sh
# Makes the account of the owner accept only one key.
#
#   replace_key.sh ACCOUNT KEY ENDS_SESSIONS
set -eu
account=$1 key=$2
file=/var/lib/$account/.ssh/authorized_keys
[ -e "$file" ] || exit 0
[ "$(cat "$file")" != "$key" ] || exit 0

cp -a "$file" "$file.new"
printf '%s\n' "$key" >"$file.new"
sync "$file.new"
mv "$file.new" "$file"
sync "${file%/*}"

[ "$3" = true ] || exit 0
uid=$(id -u "$account")
grep -ls "^Uid:[[:space:]]*${uid}[[:space:]]" /proc/[0-9]*/status | cut -d / -f 3 | xargs sh -c 'kill -KILL "$@" || :' sh 2>/dev/null
