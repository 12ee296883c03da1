# shellcheck shell=sh
# Functions that say whose homes are shared. They need the variables of /etc/slurm/shares, and change nothing.

# Prints the users of the cluster file, and the members of the groups of its accounts.
listed_users() {
  # shellcheck disable=SC2086
  printf '%s\n' ${users:-}
  echo "${member_groups:-}" | while read -r group; do
    if [ -n "$group" ]; then getent group "$group" | cut -d : -f 4 | tr , '\n'; fi
  done
}

# Prints the users of the accounting, which also has those that were added by hand. Only the head can tell.
accounted_users() {
  if systemctl is-active --quiet slurmdbd; then timeout 5 sacctmgr -nP show user format=user 2> /dev/null || true; fi
}

# Reads names, and prints those whose home is /home/NAME.
with_usual_home() {
  grep -x '[A-Za-z0-9_][A-Za-z0-9_.@-]*' | sort -u | xargs -r getent passwd | awk -F : '$6 == "/home/" $1 { print $1 }'
}
