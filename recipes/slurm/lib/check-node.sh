# shellcheck shell=sh
# The check of a change on every node: ids, removed users, shared folders, hardware, and the jobs of another Slurm.
# shellcheck source=/dev/null
. "${0%/*}/read.sh"
old=$MUSTER_OLD/files/etc/slurm
new=$MUSTER_NEW/files/etc/slurm

field() { getent "$1" "$2" | cut -d : -f "$3"; }
users_of() { awk '!/^#/ && NF == 4 { print $3 }' "$1"; }
folders_of() { grep -sE '^(/|is_server)' "$1" || true; }

check_ids() {
  grep -v '^#' "$new/people" | while read -r group gid user uid; do
    [ -n "$group" ] || continue
    here=
    if [ -n "$user" ]; then
      has=$(field passwd "$user" 3)
      owner=$(field passwd "$uid" 1)
      if [ "${has:-$uid}" != "$uid" ]; then
        echo "refuse: $user has the id $has here, not $uid; make it the same on all hosts with \`usermod --uid\`"
      elif [ -z "$has" ] && [ -n "$owner" ]; then
        echo "refuse: the id $uid of $user belongs to $owner here; choose one that is free on all hosts"
      fi
      here=$(field passwd "$user" 4)
    fi

    here=${here:-$(field group "$group" 3)}
    if [ -z "$here" ]; then
      owner=$(field group "$gid" 1)
      [ -z "$owner" ] || echo "refuse: the id $gid of the group $group belongs to $owner here; move that one with \`groupmod --gid\`"
    elif [ "$here" != "$gid" ] && { [ -n "$user" ] || [ "$here" -ge 1000 ]; }; then
      # A difference that the cluster already has must not stop other edits.
      verdict=warning
      if [ -e "$new/shares" ] && { [ ! -e "$old/shares" ] || is_new_line "$group $gid${user:+ $user $uid}"; }; then verdict=refuse; fi
      echo "$verdict: ${user:-$group} has the group id $here here, not $gid; shared folders need the same on all hosts, so change it with \`groupmod --gid\`"
    fi
  done
}

is_new_line() { [ -e "$old/people" ] && ! grep -qxF "$1" "$old/people"; }

check_removed_users() {
  [ -e "$old/people" ] || return 0
  users_of "$old/people" | grep -vxF "$(users_of "$new/people")" | while read -r user; do
    if ! getent -s files passwd "$user" > /dev/null; then
      echo "warning: $user can log in until the directory ends that"
    elif sudo -nlU "$user" /bin/sh > /dev/null 2>&1; then
      echo "warning: $user may use sudo, so the account stays open if Muster may log in with it; \`chage -E 1 $user\` locks the account"
    else
      echo "warning: the account $user expires, which ends its log-ins; its jobs and files stay"
    fi
  done
}

# The keys of the cluster file leave the home in the same run.
has_own_keys() {
  grep -so 'AAAA[^ ]*' "/home/$1/.ssh/authorized_keys" | grep -qvxF "$(grep -so 'AAAA[^ "]*' "$MUSTER_OLD/vars/users")"
}

check_home_source() {
  findmnt -rno FSTYPE -T /home | grep -qE '^(nfs|autofs|cifs|ceph|lustre|gpfs|beegfs|fuse)' || return 0
  echo "refuse: /home already comes from a server, which the shared homes would hide; unmount it, or set \`homes: local\` and do not list it under \`shared\`"
}

# refuse_if_used FOLDER: a process that waits in the place of a missing mount could not write there.
refuse_if_used() {
  if grep -qsxF "$1" /var/lib/slurm/protected-folders; then return 0; fi
  processes=$(place_processes "$1")
  [ -n "$processes" ] || return 0
  jobs=$(for process in $processes; do grep -az '^SLURM_JOB_ID=' "/proc/$process/environ" | tr -cd '0-9' && echo; done 2> /dev/null | sort -nu | xargs)
  if [ -n "$jobs" ]; then used_by="the jobs $jobs"; else used_by="the processes $processes"; fi
  echo "refuse: the shared folder would hide $1 from $used_by; wait for them, or end them"
}

# A job would find other files here than on the other nodes.
check_local_homes() {
  # Accounts that the node lacks have no home yet.
  for user in $(listed_users | with_usual_home); do
    if [ ! -d "/home/$user" ] || grep -qF " /home/$user " /proc/self/mounts; then continue; fi
    if has_own_keys "$user" || has_own_files "$user"; then
      echo "refuse: /home/$user has files or keys here, so it cannot be shared; copy them to the server of the homes, and rename the folder, unless Muster logs in with that account"
    else
      refuse_if_used "/home/$user"
    fi
  done
}

# Asks if this server exports all of /home now.
check_exported_homes() {
  for user in $(listed_users | with_usual_home); do
    [ ! -L "/home/$user" ] || echo "refuse: /home/$user is a link, so other nodes would not get this home; replace the link with a bind mount"
  done
  if grep -qs '^/home ' /etc/exports.d/slurm.exports; then
    echo "interrupts_work: exports each home by itself, which closes the files that jobs and log-ins on other nodes have open in their homes"
  elif ! grep -qF ' /run/slurm-shares/export/home ' /proc/self/mounts; then
    return 0
  fi
  others=$(find /home -mindepth 1 -maxdepth 1 -type d ! -name lost+found ! -name '.*' -printf '%f\n' |
    grep -vxF "$(listed_users; accounted_users)" | sort | xargs)
  [ -z "$others" ] || echo "interrupts_work: other nodes lose these folders of /home, which belong to no user of Slurm: $others"
}

# check_folders yes|no: whether the folders or the users change.
check_folders() (
  folders='' is_server=''
  # shellcheck source=/dev/null
  . "$new/shares"
  # shellcheck source=/dev/null
  . "${0%/*}/homes.sh"
  # shellcheck source=/dev/null
  . "${0%/*}/place.sh"
  echo "$folders" | while read -r path source _; do
    if [ -z "$path" ] || [ "$source" = host ]; then continue; fi
    if [ "$path" = /home ]; then
      [ "$1" = no ] || check_home_source
      if [ "$is_server$source" = yes- ]; then check_exported_homes; else check_local_homes; fi
    elif [ "$1" = no ] || [ "$is_server$source" = yes- ] || [ -e "/run/slurm-shares/mounted/$(echo "$path" | tr / :)" ]; then
      continue
    elif [ -n "$(timeout -s KILL 5 ls -A "$path" 2> /dev/null | head -n 1)" ]; then
      echo "refuse: $path has files on this node, which the shared folder would hide; move them to its server"
    else
      refuse_if_used "$path"
    fi
  done
)

check_protocol() {
  grep -qsx is_server=yes "$new/shares" && grep -qx protocol=sftp "$new/shares" && grep -q '^/[^ ]* - ' "$new/shares" || return 0
  if grep -qsx is_server=yes "$old/shares" && grep -qx protocol=sftp "$old/shares"; then return 0; fi
  echo "warning: with SFTP, jobs that use a shared folder fail if this node restarts or does not answer for 15 seconds; with NFS they would wait"
}

check_job_tmp() {
  folder=$(setting job_tmp < "$new/settings")
  [ -n "$folder" ] && [ -e "$new/hardware" ] && ! grep -qsxF "job_tmp=$folder" "$old/settings" || return 0
  [ -d "$folder" ] || echo "warning: $folder of \`job_tmp\` is missing, so the node takes no jobs until it is created, as with \`files\` or \`filesystems\`"
}

check_hardware() (
  gpus='' cpus=0 memory_gb=0
  # shellcheck source=/dev/null
  . "$old/hardware"
  had_gpus=$gpus had_cpus=$cpus had_memory_gb=$memory_gb
  # shellcheck source=/dev/null
  . "$new/hardware"
  lost=
  for gpu in $had_gpus; do
    case " $gpus " in *" $gpu "*) ;; *) [ -e "$gpu" ] || lost="$lost, the GPU $gpu" ;; esac
  done
  [ "$cpus" -ge "$had_cpus" ] || lost="$lost, $((had_cpus - cpus)) processors"
  [ $((memory_gb + 1)) -ge $((had_memory_gb * 97 / 100)) ] || lost="$lost, $((had_memory_gb - memory_gb)) GiB of memory"
  [ -z "$lost" ] || echo "interrupts_work: the node has lost ${lost#, }, and takes jobs again with what remains"
)

check_foreign_jobs() {
  conf=/etc/slurm/slurm.conf
  [ -e $conf ] || conf=/run/slurm/conf/slurm.conf
  if [ ! -e $conf ] || grep -q '^# Written by Muster' $conf; then return 0; fi
  queued=
  if pidof -q slurmctld; then queued=$(timeout 30 squeue -h -a -o %F); fi
  jobs=$(printf '%s\n' "$queued" "$(jobs_on_this_node)" | sort -nu | xargs)
  [ -z "$jobs" ] || echo "refuse: another Slurm has jobs here; close its partitions, and wait for these or cancel them: $jobs"
}

[ -e "$new/people" ] || exit 0
[ "$MUSTER_REASON" != revert ] || exit 0
check_removed_users
check_protocol
check_job_tmp

are_folders_changed=no
if ! cmp -s "$old/people" "$new/people" || [ "$(folders_of "$old/shares")" != "$(folders_of "$new/shares")" ]; then
  check_ids
  are_folders_changed=yes
fi
[ ! -e "$new/shares" ] || check_folders $are_folders_changed
if [ -e "$old/hardware" ] && [ -e "$new/hardware" ]; then check_hardware; fi
[ "$MUSTER_REASON" != install ] || check_foreign_jobs
