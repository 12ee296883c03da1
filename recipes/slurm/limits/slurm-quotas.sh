#!/bin/sh
# slurm-quotas apply:  brings the quotas on the file system of /home in line with the cluster file.
# slurm-quotas remove: gives users their former limits, and turns quotas off unless they were on before.
set -eu
export LC_ALL=C
home_quota='' quotas=''
# shellcheck source=/dev/null
. /etc/slurm/settings
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh
# shellcheck source=/dev/null
. /usr/local/lib/slurm/limits.sh
# It has the former limits of each user by id, and a mark for each step of turn_on.
records=/var/lib/slurm/quotas
warning=/run/muster/warnings/slurm-quotas

# warn CAUSE REMEDY
warn() {
  mkdir -p ${warning%/*}
  printf '%s\n' "the quotas of the homes are not in force, since $1" "$2" > $warning
}

state() { quotaon --print-state --verbose --user "$mount" 2> /dev/null | sed -n 's/.* is //p'; }

# mark NAME: before the step, so that it is also undone after a crash.
mark() { touch "$records/$1" && sync $records; }

# ext4 takes the option while it is mounted, so /etc/fstab stays as it is. After each boot, the usage is counted again.
turn_on() {
  case $(state) in on | 'on (enforced)') return ;; esac
  mark turned-on
  if [ "$(state)" != 'on (accounting)' ]; then
    if ! findmnt -no OPTIONS "$mount" | grep -qwE 'usrquota|usrjquota'; then
      mark remounted
      mount -o remount,usrquota "$mount"
    fi
    [ -e "$mount/aquota.user" ] || mark created
    echo "counting the files of each user on $mount"
    sync --file-system "$mount"
    quotacheck --user --no-remount --force --format=vfsv1 "$mount"
  fi
  quotaon --user "$mount"
}

# limits_of UID: prints the soft and hard limits of blocks, and those of files.
limits_of() {
  echo "$report" | awk -v user="#$1" '$1 == user { limits = $4 " " $5 " " $8 " " $9 } END { print limits ? limits : "0 0 0 0" }'
}

# set_limits UID SOFT HARD: those of files stay.
set_limits() {
  present=$(limits_of "$1")
  # shellcheck disable=SC2086
  [ "${present% * *}" = "$2 $3" ] || setquota --user "$1" "$2" "$3" ${present#* * } "$mount"
}

# set_all WANTED
set_all() {
  report=$(repquota --user --no-names --raw-grace --verbose "$mount")
  echo "$1" | while read -r uid limit _; do
    [ -n "$uid" ] || continue
    if [ ! -s "$records/$uid" ]; then
      limits_of "$uid" > "$records/$uid"
      sync "$records/$uid"
    fi
    set_limits "$uid" 0 "$limit"
  done
  for record in "$records"/[0-9]*; do
    if [ ! -e "$record" ] || echo "$1" | grep -q "^${record##*/} "; then continue; fi
    if read -r soft hard _ < "$record"; then set_limits "${record##*/}" "$soft" "$hard"; fi
    rm "$record"
  done
}

enforce() {
  obstacle=$(quota_obstacle | cut -d ' ' -f 2-)
  if [ -n "$obstacle" ]; then
    warn "${obstacle%%;*}" "${obstacle#*; }"
    return
  fi
  trap 'warn "a command has failed" "run \`slurm-quotas apply\` on the node, which shows the error"' EXIT
  mkdir -p $records
  turn_on
  wanted=$(wanted_quotas "$home_quota" "$quotas")
  set_all "$wanted"
  trap - EXIT
  rm -f $warning
}

remove() {
  rm -f $warning
  [ -d $records ] || return 0
  # The former limits go into a file that stays.
  if [ ! -e $records/created ] && [ -z "$(quota_obstacle)" ]; then
    turn_on
    set_all ''
  fi
  case $(state) in on | 'on (enforced)') [ ! -e $records/turned-on ] || quotaoff --user "$mount" ;; esac
  [ ! -e $records/remounted ] || mount -o remount,noquota "$mount"
  [ ! -e $records/created ] || rm -f "$mount/aquota.user"
  rm -r $records
}

case ${1:-} in apply | remove) ;; *) echo "usage: slurm-quotas apply|remove" >&2; exit 2 ;; esac
[ -n "$home_quota$quotas" ] || [ -d $records ] || [ -e $warning ] || exit 0
exec 9> /run/slurm-quotas.lock
flock 9
# Without its disk, /home is a folder of another file system.
if [ "$1" = apply ] && findmnt --fstab /home > /dev/null && ! mountpoint -q /home; then exit 0; fi
mount=$(home_mount)
if [ "$1" = apply ] && [ -n "$home_quota$quotas" ]; then enforce; else remove; fi
