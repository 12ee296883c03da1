# shellcheck shell=sh
# The check of a change on every node: whom new limits and quotas stop, and what a cleaning deletes.
# The text of a risk must be the same when `up` asks again, so amounts are in warnings.
cleaning_records=''
# shellcheck source=/dev/null
. "${0%/*}/read.sh"
# shellcheck source=/dev/null
. "${0%/*}/limits.sh"
old=$MUSTER_OLD/files/etc/slurm
new=$MUSTER_NEW/files/etc/slurm
[ "$MUSTER_REASON" != revert ] && [ -e "$new/settings" ] || exit 0
login_cpus=0 login_memory='' hide_gpus='' home_quota='' quotas='' clean_after=''
# shellcheck source=/dev/null
. "$new/settings"

# changes NAME…: whether any of these settings does.
changes() {
  for key; do [ "$(grep -s "^$key=" "$old/settings")" = "$(grep "^$key=" "$new/settings")" ] || return 0; done
  return 1
}

# is_newly_examined FOLDER: whether this change lets slurm-clean delete old files at once, instead of giving them the whole time.
is_newly_examined() {
  identity=$(folder_identity "$1" 2> /dev/null) && [ ! -e "$cleaning_records/$identity" ] &&
    grep '^examined=' "$new/settings" | grep -qwF "$identity" && ! grep -s '^examined=' "$old/settings" | grep -qwF "$identity"
}

check_logins() {
  if systemd-detect-virt --container --quiet || ! grep -qsw memory /sys/fs/cgroup/cgroup.controllers; then
    echo "warning: \`login_limits\` and \`hide_gpus\` may have no effect here, since they need a machine with its own kernel and cgroup v2"
    return
  fi
  [ -n "$login_memory" ] && changes login_memory admins || return 0
  for slice in /sys/fs/cgroup/user.slice/user-*.slice; do
    uid=${slice##*-}
    uid=${uid%.slice}
    if [ ! -e "$slice/memory.stat" ] || ! user=$(id -nu "$uid" 2> /dev/null) || is_administrator "$user" || [ "$uid" -lt 1000 ]; then continue; fi
    awk -v limit="$(numfmt --from=iec "$login_memory")" -v text="interrupts_work: the log-ins of $user use more than $login_memory, so programs are killed" '
      $1 == "anon" || $1 == "shmem" { used += $2 }
      END { if (used > limit + 0) print text }' "$slice/memory.stat"
  done
}

check_quotas() {
  obstacle=$(quota_obstacle)
  case $obstacle in
  '') ;;
  unsupported*) echo "refuse: the homes cannot have quotas, since ${obstacle#* }" && return ;;
  container*) echo "warning: the quotas of the homes will not be in force, since ${obstacle#* }" && return ;;
  *) echo "warning: the quotas of the homes will not be in force yet, since ${obstacle#* }" ;;
  esac
  if [ -z "$obstacle" ] && ! grep -qsE '^(home_quota=.|quotas=" )' "$old/settings"; then
    echo "warning: quotas need no reboot, and count all files of a user on $(home_mount), also those outside of /home"
  fi
  if grep -qsx protocol=sftp "$new/shares"; then echo "warning: quotas do not stop other nodes, which write as root with SFTP"; fi
  wanted_quotas "$home_quota" "$quotas" | quota_risks "$(home_mount)"
}

# check_cleaning FOLDER SECONDS
check_cleaning() {
  obstacle=$(cleaning_obstacle "$1")
  if [ -n "$obstacle" ]; then
    echo "refuse: $1 cannot have \`clean_after\`, since $obstacle"
    return
  fi
  [ "$2" -gt 86400 ] || echo "warning: Linux records only once a day that a file is read, so reading does not keep the files of $1"
  [ -d "$1" ] || return 0
  # shellcheck disable=SC2034
  find_timeout_s=$((40 / $(echo "$clean_after" | wc -w) + 1))
  { find_unused "$1" "$2" '' ! -type d -printf '%b\n' 2> /dev/null || echo incomplete; } | awk -v folder="$1" '
    /incomplete/ { is_incomplete = 1; next }
    { count++; mebibytes += $1 / 2048 }
    END {
      amount = sprintf("%d %s with %s", count, count == 1 ? "file" : "files",
        mebibytes < 1024 ? sprintf("%.0f MiB", mebibytes) : sprintf("%.1f GiB", mebibytes / 1024))
      if (is_incomplete) print "warning: the search of " folder " is incomplete, and has found " amount " for the first cleaning"
      else print "warning: the first cleaning of " folder " deletes " amount (count ? ", except those of users who have jobs then" : "")
      if (count || is_incomplete) print "loses_data: `clean_after` deletes old files that are in " folder " now"
    }'
}

if [ "$login_cpus$login_memory$hide_gpus" != 0no ] && changes login_cpus login_memory hide_gpus admins; then check_logins; fi
if [ -n "$home_quota$quotas" ] && changes home_quota quotas admins; then check_quotas; fi
for one in $clean_after; do
  before=$(seconds_of "${one%=*}" "$(sed -n 's/^clean_after="\(.*\)"$/\1/p' "$old/settings" 2> /dev/null)") || before=
  if [ -z "$before" ] || [ "${one##*=}" -lt "$before" ] || is_newly_examined "${one%=*}"; then check_cleaning "${one%=*}" "${one##*=}"; fi
done
