# shellcheck shell=sh
# Functions for quotas and for cleaning, which the programs and the check of a change share. They change nothing.

# Prints the mount point of the whole file system that has /home. The quota tools do not accept a bind mount of a part.
home_mount() {
  findmnt --list --noheadings --output MAJ:MIN,FSROOT,TARGET |
    awk -v device="$(findmnt -no MAJ:MIN -T /home | tail -n 1 | xargs)" '$1 == device && $2 == "/" { print $3; exit }'
}

# Prints a kind and a text if quotas cannot be turned on now. The kind is `container`, `unsupported`, `module` or `reboot`.
quota_obstacle() (
  type=$(findmnt -no FSTYPE -T /home | tail -n 1)
  if systemd-detect-virt --container --quiet; then
    echo "container the node is a container or a sandbox; use a machine with its own kernel"
  elif [ "$type" = xfs ]; then
    if findmnt -no OPTIONS -T /home | grep -qwE 'usrquota|uqnoenforce'; then exit 0; fi
    step="add \`uquota\` to the options of $(home_mount) in /etc/fstab"
    [ "$(home_mount)" != / ] || step="add \`rootflags=uquota\` to the command line of the kernel"
    echo "reboot XFS needs a reboot to turn them on; $step, and run \`muster node reboot\`"
  elif [ "$type" != ext4 ]; then
    echo "unsupported /home is on $type; move it to ext4 or XFS, or use the quotas of that file system"
  elif [ ! -d /sys/module/quota_v2 ] && ! modprobe --dry-run --quiet quota_v2; then
    echo "module the kernel lacks the module quota_v2; install it, on Ubuntu with linux-modules-extra-$(uname -r)"
  fi
)

# wanted_quotas DEFAULT OWN: prints the id, the limit in KiB, the name and the home of everybody who has a home in /home and a limit.
# OWN has words such as `ada=1T`.
wanted_quotas() {
  for home in /home/*; do
    name=${home##*/}
    uid=$(id -u -- "$name" 2> /dev/null) || continue
    size=$1
    for entry in $2; do [ "${entry%=*}" != "$name" ] || size=${entry##*=}; done
    if [ "${size:-none}" = none ] || [ "$uid" -lt 1000 ] || is_administrator "$name"; then continue; fi
    echo "$uid $(numfmt --from=iec --to-unit=1024 "$size") $name $home"
  done
}

# seconds_of FOLDER AGES: prints the `clean_after` of the folder, or fails. AGES has words such as `/scratch=2592000`.
seconds_of() {
  for entry in $2; do
    if [ "${entry%=*}" = "$1" ]; then echo "${entry##*=}" && return; fi
  done
  return 1
}

# find_unused FOLDER SECONDS UIDS ACTION…: runs an action of `find` on what is older and belongs to none of these users.
# The time of the last change of status counts, since `mv`, `cp -a` and `tar` bring files with old dates.
# The folders at the top stay, since users may be unable to create them again.
find_unused() (
  folder=$1 cutoff=@$(($(date +%s) - $2)) uids=$3
  shift 3
  set -- ')' -prune -o '(' -type f,l ! -newerat "$cutoff" -o -type d -path "$folder/*/*" -empty ')' \
    ! -newermt "$cutoff" ! -newerct "$cutoff" "$@"
  for uid in $uids; do set -- -o -uid "$uid" "$@"; done
  # A bind mount may be on the same device, which -xdev does not notice.
  mounts=$(findmnt --list --noheadings --output TARGET) || exit
  while IFS= read -r mount; do
    case $mount in "$folder"/*) set -- -o -path "$(printf '%s\n' "$mount" | sed 's/[][*?\\]/\\&/g')" "$@" ;; esac
  done << END
$mounts
END
  exec timeout "${find_timeout_s:-0}" find -P "$folder" -xdev -mindepth 1 -ignore_readdir_race '(' -path "$folder/lost+found" "$@"
)
