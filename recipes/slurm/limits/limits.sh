# shellcheck shell=sh
# Functions for quotas and for cleaning, which the programs and the check of a change share. They change nothing.

# It has the output of folder_arrivals for each cleaned folder, under the folder's identity.
# shellcheck disable=SC2034
cleaning_records=/var/lib/slurm/cleaning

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

# used_space MOUNT: prints the ids of users with the KiB of their files, and `incomplete` if the search has missed some.
used_space() {
  if LC_ALL=C quotaon --print-state --verbose --user "$1" 2> /dev/null | grep -q ' is on'; then
    { LC_ALL=C repquota --user --no-names "$1" || echo incomplete; } | awk '/^#[0-9]/ { print substr($1, 2), $3 } /^incomplete/'
    return
  fi
  { timeout 30 find "$1" -xdev -ignore_readdir_race -uid +999 -printf '%U %k %n %y\n' 2> /dev/null || echo incomplete; } | awk '
    /^incomplete/ { print; next }
    { used[$1] += $4 == "d" ? $2 : $2 / $3 }
    END { for (uid in used) printf "%s %.0f\n", uid, used[uid] }'
}

# quota_risks MOUNT: reads the output of wanted_quotas, and prints the answers of the check.
# The risk has no names, since a second search may get further than that of the plan.
quota_risks() (
  wanted=$(cat)
  [ -n "$wanted" ] || exit 0
  total=$(df -k --output=used "$1" | tail -n 1)
  wanted=$(echo "$wanted" | awk -v total="$total" '$2 < total + 0')
  [ -n "$wanted" ] || exit 0
  { used_space "$1"; echo "$wanted"; } | awk -v mount="$1" '
    NF == 1 { is_risky = 1; print "warning: the files on " mount " were not all counted in time, so users may be above their quotas" }
    NF == 2 { used[$1] = $2 }
    NF > 2 && used[$1] > $2 { is_risky = 1; print "warning: the home of " $3 " is above its quota, with all files of that user on " mount }
    END { if (is_risky) print "interrupts_work: the jobs and programs of users who are above their quotas can no longer write" }'
)

# seconds_of FOLDER AGES: prints the `clean_after` of the folder, or fails. AGES has words such as `/scratch=2592000`.
seconds_of() {
  for entry in $2; do
    if [ "${entry%=*}" = "$1" ]; then echo "${entry##*=}" && return; fi
  done
  return 1
}

# folder_identity FOLDER: it is another one when a disk is mounted there. plan/ask.sh prints the same.
folder_identity() { stat -c %i.%W "$1"; }

# cleaning_obstacle FOLDER: prints a cause and a remedy if the folder must not be cleaned.
cleaning_obstacle() {
  if [ "$(realpath -m "$1")" != "$1" ]; then
    echo "its path has a symbolic link; replace the link by a bind mount"
  elif findmnt -no OPTIONS -T "$1" | tail -n 1 | grep -qw noatime; then
    echo "its file system does not record which files are read; mount it with \`relatime\` instead of \`noatime\`"
  fi
}

# kept_paths FOLDER: prints patterns for what is below the folder, but has another purpose. These are mount points, the sources of
# bind mounts, and the real places of homes, of the data of services, and of `kept_folders`.
kept_paths() (
  # shellcheck disable=SC2086
  named=$({ getent passwd | cut -d : -f 6; printf '%s\n' /home /home/* /var/lib/* ${kept_folders:-}; } | grep ^/ |
    timeout -s KILL 20 xargs -d '\n' realpath -m) || exit
  printf '%s\n' "$named" | LC_ALL=C awk -v folder="$1" '
    # The kernel writes some characters as octal numbers, and `find` gives others a meaning.
    function pattern(path) { gsub(/\\[0-7][0-7][0-7]|[][*\\ \t]/, "?", path); sub(/\/$/, "", path); return path }
    # The device, and the path in its file system. They are the same for all names of a folder.
    function place(path,    top) {
      for (top = path; !(top in mounts) && sub(/\/[^\/]*$/, "", top);) continue
      return mounts[top] substr(path, length(top) + 1)
    }
    NR == FNR { mounts[pattern($5)] = $3 pattern($4); paths[pattern($5)]; next }
    { paths[pattern($0)] }
    END {
      own = place(folder) "/"
      for (path in paths) {
        if (index(path, folder "/") == 1) kept[path]
        if (index(place(path), own) == 1) kept[folder substr(place(path), length(own))]
      }
      for (path in kept) print path
    }' /proc/self/mountinfo -
)

# find_cleanable FOLDER UIDS EXPRESSION…: runs `find` below the folder, without the kept paths and without what these users own.
find_cleanable() (
  folder=$1 uids=$2
  shift 2
  set -- ')' -prune -o "$@"
  for uid in $uids; do set -- -o -uid "$uid" "$@"; done
  kept=$(kept_paths "$folder") || exit
  set -f
  for path in $kept; do set -- -o -path "$path" "$@"; done
  exec timeout "${find_timeout_s:-0}" find -P "$folder" -xdev -mindepth 1 -ignore_readdir_race '(' -path "$folder/lost+found" "$@"
)

# find_unused FOLDER SECONDS UIDS ACTION…: runs an action of `find` on what is older and belongs to none of these users.
# The time of the last change of status counts, since `mv`, `cp -a` and `tar` bring files with old dates.
# The folders at the top stay, since users may be unable to create them again.
find_unused() (
  folder=$1 cutoff=@$(($(date +%s) - $2)) uids=$3
  shift 3
  find_cleanable "$folder" "$uids" '(' -type f,l ! -newerat "$cutoff" -o -type d -path "$folder/*/*" -empty ')' \
    ! -newermt "$cutoff" ! -newerct "$cutoff" "$@"
)

# folder_arrivals FOLDER [FORMER]: prints the inode of the folder and of each one below it, and since when it is there.
# Files keep all their dates when their folder is moved, so a folder that the file FORMER lacks has arrived now.
# Without that file, the only trace of a move is a change of status after the last modification, in the folder or one above it.
folder_arrivals() {
  { echo "0 $(stat -c %i "$1") 0 0"; find_cleanable "$1" '' -type d -printf '%d %i %Cs %Ts\n' || echo incomplete; } |
    awk -v former="${2:-}" -v now="$(date +%s)" '
      BEGIN { while (former != "" && (getline < former) > 0) known[$1] = $2 }
      $1 == "incomplete" { for (inode in known) print inode, known[inode]; exit }
      former != "" { print $2, ($2 in known ? known[$2] : now); delete known[$2]; next }
      {
        arrived[$1] = $1 == 0 ? 0 : $3 > $4 && $3 > arrived[$1 - 1] ? $3 : arrived[$1 - 1]
        print $2, arrived[$1]
      }'
}

# is_settled FOLDER SECONDS ARRIVALS: whether the current folder is still in FOLDER, and has been there for that time.
is_settled() (
  case $(env pwd -P)/ in "$1"/*) ;; *) exit 1 ;; esac
  entry=$(grep -m 1 "^$(stat -c %i .) " "$3") && [ "${entry#* }" -le $(($(date +%s) - $2)) ]
)
