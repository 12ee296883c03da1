#!/bin/sh
# slurm-clean list: prints what the next cleaning of the folders with `clean_after` would delete.
# slurm-clean run:  deletes it.
# Both call `slurm-clean files list|run FOLDER ARRIVALS NAME…` in each folder that has old files.
set -eu
PATH=/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin
clean_after='' controllers='' examined='' cleaning_records=''
# shellcheck source=/dev/null
. /etc/slurm/settings
# shellcheck source=/dev/null
. /usr/local/lib/slurm/limits.sh
known_users=/run/slurm-clean.users
warning=/run/muster/warnings/slurm-clean

# fail CAUSE [REMEDY]
fail() {
  mkdir -p ${warning%/*}
  printf '%s\n' "$1" "${2:-see \`journalctl -u slurm-clean\`}; the next cleaning is in an hour" > $warning
  echo "$1" >&2
  exit 1
}

# Prints the ids of those whose jobs run, or can start at any time.
users_with_jobs() {
  if [ -z "$(find $known_users -newermt '2 seconds ago' ! -newermt now 2> /dev/null)" ]; then
    # A storage node has no slurm.conf. Variables such as SQUEUE_USERS would hide jobs.
    [ -e /etc/slurm/slurm.conf ] && server= || server=SLURM_CONF_SERVER=$controllers
    queue=$(env -i PATH="$PATH" ${server:+"$server"} timeout 60 squeue -h -a -o '%U %r') ||
      fail "the shared folders are not cleaned, since Slurm does not tell who has jobs"
    # Slurm 22.05 prints large ids as negative numbers.
    echo "$queue" | awk 'NF && $2 !~ /^JobHeld|^DependencyNeverSatisfied/ && !seen[$1]++ { printf "%.0f\n", ($1 + 2 ^ 32) % 2 ^ 32 }' \
      > $known_users.$$ || exit
    mv $known_users.$$ $known_users || exit
  fi
  cat $known_users
}

# record_arrivals FOLDER: prints the name of the record. The plan has asked only about the folders in `examined`.
record_arrivals() {
  identity=$(folder_identity "$1") || exit
  record=$cleaning_records/$identity
  # Nobody could use the files while the server was off, and its clock may have jumped.
  former=$(find "$record" -mtime -7 2> /dev/null) || true
  if [ -z "$former" ] && { [ -e "$record" ] || ! echo "$examined" | grep -qwF "$identity"; }; then
    echo "$1 is new here or was not cleaned for a week, so its files get the whole time from now on" >&2
    former=/dev/null
  fi
  if ! { mkdir -p "$cleaning_records" && folder_arrivals "$1" "$former" > "$record.$$" && sync "$record.$$" && mv "$record.$$" "$record"; }; then
    rm -f "$record.$$"
    # A full disk must still be cleaned.
    [ "$former" = "$record" ] || fail "$1 is not cleaned, since $cleaning_records cannot be written"
  fi
  echo "$record"
}

# one_folder list|run FOLDER SECONDS. `set -e` does not apply here.
one_folder() (
  obstacle=$(cleaning_obstacle "$2")
  [ -z "$obstacle" ] || fail "$2 is not cleaned, since ${obstacle%%;*}" "${obstacle#*; }"
  uids=$(users_with_jobs) || exit
  record=$(record_arrivals "$2") || exit
  # With -execdir, a folder that is replaced by a link meanwhile cannot lead elsewhere.
  find_unused "$2" "$3" "$uids" -execdir slurm-clean files "$1" "$2" "$record" {} +
)

# each_folder list|run
each_folder() {
  status=0
  for entry in $clean_after; do one_folder "$1" "${entry%=*}" "${entry##*=}" || status=1; done
  return $status
}

# The search of a large folder takes long, so the setting, the queue and the dates are read again.
files() {
  action=$1
  seconds=$(seconds_of "$2" "$clean_after") && is_settled "$2" "$seconds" "$3" || exit 0
  cutoff=@$(($(date +%s) - seconds))
  uids=$(users_with_jobs)
  shift 3
  set -- "$@" -maxdepth 0 -ignore_readdir_race '(' -type d -empty -o ! -type d ! -newerat "$cutoff" ')' ! -newermt "$cutoff" ! -newerct "$cutoff"
  for uid in $uids; do set -- "$@" ! -uid "$uid"; done
  if [ "$action" = run ]; then
    find -P "$@" -delete -printf '%b\n'
  else
    find -P "$@" -printf "$(pwd -P | sed 's/[%\\]/&&/g')/%f\n"
  fi
}

run() {
  rm -f $warning
  { each_folder run || echo failed; } | awk '
    $1 == "failed" { failed = 1; next }
    { count++; blocks += $1 }
    END { printf "deleted %d files and empty folders with %d MiB\n", count, blocks / 2048; exit failed }' ||
    [ -e $warning ] || fail "some old files of the shared folders cannot be deleted"
  [ ! -e $warning ]
}

case ${1:-} in
list) each_folder list ;;
run) run ;;
files) shift && files "$@" ;;
*) echo "usage: slurm-clean list|run" >&2; exit 2 ;;
esac
