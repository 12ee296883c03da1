#!/bin/sh
# Gives the slice of each user who is logged in `login_limits` and `hide_gpus`. Jobs are in other control groups.
# slurm-login-limits apply [UID]: for all users, or for one who is logging in.
# slurm-login-limits remove:      ends the limits.
set -eu
PATH=/usr/sbin:/usr/bin:/sbin:/bin
login_cpus=0 login_memory='' hide_gpus='' gpus=''
# shellcheck source=/dev/null
. /etc/slurm/settings
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh
# shellcheck source=/dev/null
[ ! -e /etc/slurm/hardware ] || . /etc/slurm/hardware
units=/run/systemd/system
# An administrator's drop-in with a later name overrides it.
name=60-slurm.conf
# It outlasts a run that is killed.
reload_is_due=/run/slurm-login-limits.changed

# systemd can only list the devices that are allowed.
other_devices() {
  majors=$(for gpu in $gpus; do [ ! -c "$gpu" ] || printf ' %d ' "0x$(stat -L -c %t "$gpu")"; done)
  printf '%s\n' DevicePolicy=closed 'DeviceAllow=block-* rwm'
  awk -v majors="$majors" '
    /^Block/ { exit }
    NF == 2 && $1 ~ /^[0-9]+$/ && !index(majors, " " $1 " ") && $2 !~ /^(nvidia|kfd$)/ { print "DeviceAllow=char-" $2, "rwm" }' /proc/devices
}

limits() {
  [ "$login_cpus" = 0 ] || awk -v cpus="$login_cpus" 'BEGIN { printf "CPUQuota=%d%%\n", cpus * 100 }'
  # Swapping would slow down the whole machine.
  [ -z "$login_memory" ] || printf '%s\n' "MemoryMax=$login_memory" MemorySwapMax=0
  if [ "$hide_gpus" = yes ] && [ -n "$gpus" ]; then other_devices; fi
}

is_limited() { [ "$1" -ge 1000 ] && user=$(id -nu "$1" 2> /dev/null) && ! is_administrator "$user"; }

# update UID LIMITS
update() {
  file=$units/user-$1.slice.d/$name
  if [ -z "$2" ] || ! is_limited "$1"; then
    [ ! -e "$file" ] || { touch $reload_is_due && rm "$file"; }
    return
  fi
  text=$(printf '%s\n' '[Slice]' "$2")
  [ "$text" != "$(cat "$file" 2> /dev/null)" ] || return 0
  touch $reload_is_due
  install -d -m 755 "${file%/*}"
  echo "$text" > "$file"
  chmod 644 "$file"
}

known_uids() {
  for path in /run/user/* "$units"/user-*.slice.d/"$name"; do
    [ ! -e "$path" ] || echo "$path"
  done | sed -n 's|^/run/user/\([0-9][0-9]*\)$|\1|p; s|.*/user-\([0-9][0-9]*\)\.slice\.d/.*|\1|p' | sort -u
}

reload() { [ ! -e $reload_is_due ] || { systemctl daemon-reload && rm $reload_is_due; }; }

# open_devices UID LIMITS: systemd leaves the filter of a slice in place when its list goes, so the list first allows everything.
open_devices() {
  file=$units/user-$1.slice.d/$name
  grep -qsx DevicePolicy=closed "$file" || return 0
  if echo "$2" | grep -qx DevicePolicy=closed && is_limited "$1"; then return 0; fi
  touch $reload_is_due
  echo 'DeviceAllow=char-* rwm' >> "$file"
}

# update_all LIMITS [UID]
update_all() {
  exec 9> /run/slurm-login-limits.lock
  flock 9
  uids=${2:-$(known_uids)}
  for uid in $uids; do open_devices "$uid" "$1"; done
  reload
  for uid in $uids; do update "$uid" "$1"; done
  reload
}

umask 077
case ${1:-} in
apply) update_all "$(limits)" "${2:-}" ;;
remove) update_all '' ;;
*) echo "usage: slurm-login-limits apply [UID] | remove" >&2; exit 2 ;;
esac
