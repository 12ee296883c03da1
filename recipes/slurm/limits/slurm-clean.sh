#!/bin/sh
# slurm-clean list: prints what the next cleaning of the folders with `clean_after` would delete.
# slurm-clean run:  deletes it.
# `run` calls `slurm-clean delete FOLDER NAME…` in each folder that has such files.
set -eu
PATH=/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin
clean_after='' controllers=''
# shellcheck source=/dev/null
. /etc/slurm/settings
# shellcheck source=/dev/null
. /usr/local/lib/slurm/limits.sh
known_users=/run/slurm-clean.users
warning=/run/muster/warnings/slurm-clean

fail() {
  mkdir -p ${warning%/*}
  printf '%s\n' "$1" "see \`journalctl -u slurm-clean\`; the next cleaning is in an hour" > $warning
  echo "$1" >&2
  exit 1
}

# Prints the ids of those whose jobs run, or can start at any time.
users_with_jobs() {
  if [ -z "$(find $known_users -newermt '2 seconds ago' 2> /dev/null)" ]; then
    # A storage node has no slurm.conf.
    [ -e /etc/slurm/slurm.conf ] || export SLURM_CONF_SERVER="$controllers"
    queue=$(timeout 60 squeue -h -a -o '%U %r') || fail "the shared folders are not cleaned, since Slurm does not tell who has jobs"
    echo "$queue" | awk 'NF && $2 !~ /^JobHeld|^DependencyNeverSatisfied/ { print $1 }' | sort -u > $known_users.$$
    mv $known_users.$$ $known_users
  fi
  cat $known_users
}

# each_folder list|run
each_folder() {
  for entry in $clean_after; do
    folder=${entry%=*}
    [ "$(realpath "$folder")" = "$folder" ] || fail "$folder is not cleaned, since its path has a symbolic link"
    uids=$(users_with_jobs)
    if [ "$1" = list ]; then
      find_unused "$folder" "${entry##*=}" "$uids" -print
    else
      # With -execdir, a folder that is replaced by a link meanwhile cannot lead elsewhere.
      find_unused "$folder" "${entry##*=}" "$uids" -execdir slurm-clean delete "$folder" {} + || echo "failed $folder"
    fi
  done
}

# The search of a large folder takes long, so the setting, the queue and the dates are read again.
delete() {
  seconds=$(seconds_of "$1" "$clean_after") || exit 0
  cutoff=@$(($(date +%s) - seconds))
  uids=$(users_with_jobs)
  shift
  set -- "$@" -maxdepth 0 -ignore_readdir_race '(' -type d -empty -o ! -type d ! -newerat "$cutoff" ')' ! -newermt "$cutoff" ! -newerct "$cutoff"
  for uid in $uids; do set -- "$@" ! -uid "$uid"; done
  find -P "$@" -delete -printf '%b\n'
}

run() {
  rm -f $warning
  each_folder run | awk '
    $1 == "failed" { failed = 1; next }
    { count++; blocks += $1 }
    END { printf "deleted %d files and empty folders with %d MiB\n", count, blocks / 2048; exit failed }' ||
    [ -e $warning ] || fail "some old files of the shared folders cannot be deleted"
  [ ! -e $warning ]
}

case ${1:-} in
list) each_folder list ;;
run) run ;;
delete) shift && delete "$@" ;;
*) echo "usage: slurm-clean list|run" >&2; exit 2 ;;
esac
