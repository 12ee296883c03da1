#!/bin/sh
# Refuses changes after which Galaxy could not use its database, and names a change of the administrator.
config=files/etc/galaxy/galaxy.yml
[ "$MUSTER_REASON" = change ] && [ -e "$MUSTER_OLD/$config" ] && [ -e "$MUSTER_NEW/$config" ] || exit 0

# setting SIDE NAME
setting() { sed -n "s/^  $2: //p" "$1/$config"; }
release() { grep -oh 'galaxy==[0-9]*\.[0-9]*' "$1/files/opt/galaxy/requirements.txt" | sed 's/.*=//; q'; }

check_database() {
  case $(setting "$MUSTER_NEW" database_connection) in
    postgresql*) [ -s /var/lib/galaxy/galaxy.sqlite ] || return 0 ;;
    *) [ ! -s /var/lib/galaxy/galaxy.sqlite ] && setting "$MUSTER_OLD" database_connection | grep -q ^postgresql || return 0 ;;
  esac
  echo "refuse: the accounts and histories are not converted to another database; keep \`postgresql\` as it was"
}

check_release() {
  old=$(release "$MUSTER_OLD")
  new=$(release "$MUSTER_NEW")
  if [ "$old" = "$new" ]; then
    return
  elif ! dpkg --compare-versions "$new" gt "$old"; then
    # A stopped one may have failed before its migration, or have its backup again.
    verdict=interrupts_work
    ! curl --fail --silent --noproxy '*' --output /dev/null localhost:8080"$(cat "$MUSTER_OLD/vars/prefix" 2>/dev/null)"/api/version || verdict=refuse
    echo "$verdict: Galaxy $new cannot use a database of $old; stop Galaxy, and restore an earlier one first"
  elif [ "$(setting "$MUSTER_NEW" database_auto_migrate)" = true ]; then
    echo "interrupts_work: Galaxy $new converts the database, which $old cannot use afterwards"
  else
    echo "refuse: Galaxy $new has to convert the database of $old; back it up, and set \`migrate: true\`"
  fi
}

check_database
check_release
former=$(setting "$MUSTER_OLD" admin_users)
admin=$(setting "$MUSTER_NEW" admin_users)
[ "$former" = "$admin" ] || echo "opens_access: $admin becomes the administrator, and $former an ordinary user"
