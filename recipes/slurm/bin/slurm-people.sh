#!/bin/sh
# slurm-people: lets the accounts of users who have left /etc/slurm/people expire, and restores those of users who return.
# An expired account cannot log in, whichever keys or password its user has added.
set -eu
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh
listed=/var/lib/slurm/people
# A file for each such account, with its former expiry.
expired=/var/lib/slurm/expired

mkdir -p $expired
touch $listed
awk '!/^#/ && NF == 4 { print $3 }' /etc/slurm/people > $listed.new

grep -vxFf $listed.new $listed | while read -r user; do
  entry=$(getent -s files shadow "$user") || continue
  # Muster itself may log in as such a user.
  if may_use_sudo "$user"; then continue; fi
  [ -e "$expired/$user" ] || echo "$entry" | cut -d : -f 8 > "$expired/$user"
  chage --expiredate 1 "$user"
done

while read -r user; do
  [ -e "$expired/$user" ] || continue
  former=$(cat "$expired/$user")
  if [ "$(getent -s files shadow "$user" | cut -d : -f 8)" = 1 ]; then chage --expiredate "${former:--1}" "$user"; fi
  rm "$expired/$user"
done < $listed.new
mv $listed.new $listed
