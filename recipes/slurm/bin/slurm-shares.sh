#!/bin/sh
# Exports or mounts the folders of /etc/slurm/shares. Nothing is ever mounted over files, or over a folder in use.
# Of /home, only the homes of Slurm's users are exported.
# slurm-shares start:        applies the settings in the unit, and waits for the server.
# slurm-shares check [PATH]: whether all folders, or the one with this path, are in place and answer.
# slurm-shares wait:         ends when all folders are mounted, so that no job writes to the local disk instead.
# slurm-shares end:          unmounts and unexports everything for good, once the cluster file has no `shared`.
# slurm-shares apply|watch|stop are the commands of the unit. A restart leaves everything in place.
set -u
protocol='' server='' is_server='' is_head='' users='' clients='' client_key='' host_key='' folders=''
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh
# shellcheck source=/dev/null
. /usr/local/lib/slurm/share.sh
# shellcheck source=/dev/null
. /usr/local/lib/slurm/place.sh
# shellcheck source=/dev/null
. /usr/local/lib/slurm/homes.sh
# shellcheck source=/dev/null
. /usr/local/lib/slurm/host.sh
run=/run/slurm-shares
exports=/etc/exports.d/slurm.exports
warning=/run/muster/warnings/slurm-homes
# /home itself stays local, so that administrators can log in without the server. Each home is mounted from here.
homes=$run/home
# The users whose homes this node exports. Former users stay, since their jobs continue.
exported_users=/var/lib/slurm/exported-users
# Clients can mount /home by NFS only if something below it is exported.
placeholder=/home/.slurm-no-homes
# The folders that refuse writes while their mount is missing.
protected=/var/lib/slurm/protected-folders

load() {
  # shellcheck source=/dev/null
  . /etc/slurm/shares
  folders=$(echo "$folders" | grep .)
}

fail() { echo "$*" >&2; exit 1; }
# These two read the table of mounts, and so do not wait for a server.
is_mounted() { awk -v path="$1" '$5 == path { found = 1 } END { exit !found }' /proc/self/mountinfo; }
mounted_homes() { awk '$5 ~ "^/home/[^/]+$" { print substr($5, 7) }' /proc/self/mountinfo; }
is_empty() { [ ! -e "$1" ] || { [ -d "$1" ] && [ -z "$(ls -A "$1")" ]; }; }
is_served() { [ "$is_server" = yes ] && [ "$1" = - ]; }
target_of() { if [ "$1" = /home ]; then echo $homes; else echo "$1"; fi; }
# For the source `host`: whether /home comes from a server, or this host is that server.
has_shared_home() {
  [ "$(findmnt -rno TARGET -T /home | tail -n 1)" = /home ] || grep -qsE '^/home[[:space:]]' /var/lib/nfs/etab
}
record_of() { echo "$run/mounted/$(echo "$1" | tr / :)"; }

# update FILE: replaces it by the input. Succeeds if that has changed it.
update() {
  cat > "$1.new"
  if cmp -s "$1.new" "$1"; then rm "$1.new"; return 1; fi
  mv "$1.new" "$1"
}

is_protected() { grep -qsxF "$1" $protected; }

# protect FOLDER…
protect() {
  new=$(for folder; do is_protected "$folder" || echo "$folder"; done)
  [ -n "$new" ] || return 0
  echo "$new" >> $protected
  # shellcheck disable=SC2086
  place_attribute +i $new
}

# release FOLDER…
release() {
  [ $# -gt 0 ] && [ -e $protected ] || return 0
  place_attribute -i "$@"
  grep -vxF "$(printf '%s\n' "$@")" $protected | update $protected
}

# Prints the protected folders that the node no longer mounts.
former_places() {
  [ -e $protected ] || return 0
  mounted_folders=$(echo "$folders" | while read -r path source _; do
    is_served "$source" || [ "$source" = host ] || echo "$path"
  done)
  while read -r folder; do
    case $folder in /home/*/*) top=$folder ;; /home/*) top=/home ;; *) top=$folder ;; esac
    echo "$mounted_folders" | grep -qxF -e "$folder" -e "$top" || echo "$folder"
  done < $protected
}

# Prints the users that are not in the file, but still need their homes. Fails if that is unknown.
other_users() {
  echo "${member_groups:-}" | while read -r group; do
    [ -z "$group" ] || getent group "$group" > /dev/null || exit 1
  done || return 1
  [ ! -s $exported_users ] || timeout 5 squeue --all --noheader --format %u || return 1
  if systemctl is-enabled --quiet slurmdbd; then timeout 5 sacctmgr -nP show user format=user; fi
} 2> /dev/null

# Prints the homes to export. Slurm is asked once a minute, and no home is withdrawn without its answer.
exported_homes() {
  others=$(cat $exported_users 2> /dev/null) || true
  if [ -z "$(find $run/accounting.asked -mmin -1 2> /dev/null)" ]; then
    touch $run/accounting.asked
    if answer=$(other_users); then others=$answer; fi
  fi
  { echo "$others"; listed_users; } | grep -x '[A-Za-z0-9_][A-Za-z0-9_.@-]*' | sort -u | update $exported_users
  while read -r name; do
    if [ -d "/home/$name" ] && [ ! -L "/home/$name" ]; then echo "/home/$name"; fi
  done < $exported_users
}

serve() {
  served=$(echo "$folders" | while read -r path source mode _; do
    is_served "$source" || continue
    [ -d "$path" ] || install -d -m "$mode" "$path"
    echo "$path"
  done)
  exported=$(for path in $served; do
    if [ "$path" = /home ]; then create_homes /home >&2; exported_homes; else echo "$path"; fi
  done)
  # What the node no longer serves, or serves in the other way, must not stay open to former clients.
  if [ "$protocol" = sftp ] && [ -n "$served" ]; then
    serve_sftp
    served='' exported=''
  elif [ -e $run/sshd.pid ]; then
    kill "$(cat $run/sshd.pid)"
    rm -f $run/sshd.pid
  fi
  serve_nfs
}

serve_nfs() {
  [ -n "$served" ] || [ -e $exports ] || return 0
  mkdir -p ${exports%/*}
  if echo "$served" | grep -qx /home && ! echo "$exported" | grep -q '^/home/'; then
    install -d -m 0 $placeholder
    exported="$exported $placeholder"
  fi
  # A line without clients would export to everybody. `secure` accepts only ports that need root.
  if for path in $exported; do
    # A folder that a restore has replaced has to be exported again.
    stat -c '# inode %i' "$path"
    for client in $clients; do echo "$path $client(rw,sync,secure,no_root_squash,no_subtree_check)"; done
  done | update $exports || [ ! -e $run/exported ]; then
    rm -f $run/exported
    systemctl enable --now --quiet nfs-server || fail "the NFS server does not start; without one, set \`shared_protocol: sftp\`"
    exportfs -r || fail "the folders cannot be exported"
    touch $run/exported
    grep -qF $placeholder $exports || rmdir $placeholder 2> /dev/null || true
  fi
}

# show_by_sftp FOLDER PLACE: clients can create links in the folders of $run/export.
show_by_sftp() {
  [ ! -L "$2" ] || rm "$2"
  is_mounted "$2" || mount --bind --make-private --mkdir "$1" "$2"
}

# If all of /home is exported, single homes take its place in one step, since jobs look their files up by name.
narrow_sftp_homes() {
  is_mounted $run/export/home || return 0
  mkdir -p $run/export/.home
  for path in $exported; do
    case $path in /home/*) show_by_sftp "$path" "$run/export/.${path#/}" || return ;; esac
  done
  umount --lazy $run/export/home && mv -T $run/export/.home $run/export/home
}

serve_sftp() {
  install -d -m 755 $run/export /run/sshd
  if echo "$served" | grep -qx /home; then
    mkdir -p $run/export/home
    narrow_sftp_homes || exit
  fi
  awk -v top=$run/export/ 'index($5, top) == 1 { print substr($5, length(top)) }' /proc/self/mountinfo | while read -r path; do
    # A mount follows its folder when a restore moves that aside.
    # shellcheck disable=SC3013
    if echo "$exported" | grep -qxF "$path" && [ "$path" -ef "$run/export$path" ]; then continue; fi
    umount --lazy "$run/export$path" && rmdir "$run/export$path"
  done
  for path in $exported; do show_by_sftp "$path" "$run/export$path" || exit; done
  for client in $clients; do echo "restrict,from=\"$client\" $client_key"; done | update $run/authorized_keys
  kill -0 "$(cat $run/sshd.pid 2> /dev/null)" 2> /dev/null ||
    share_serve_sftp 2051 $run/export /etc/slurm/shares.key $run/authorized_keys -o PidFile=$run/sshd.pid 9>&- ||
    fail "the SFTP server does not start"
}

# A process that waits in the place of a missing mount could not write there.
is_in_use() { ! is_protected "$1" && [ -n "$(place_processes "$1")" ]; }

# attach PATH SOURCE OPTIONS
attach() {
  target=$(target_of "$1")
  if is_mounted "$target"; then fail "$1 is a mount point already; unmount it, or remove it from \`shared\`"; fi
  is_empty "$target" || fail "$1 has files on this node, which the shared folder would hide; move them to its server"
  [ ! -L "$target" ] || fail "$1 is a symbolic link on this node; remove it"
  if is_in_use "$target"; then fail "processes use $1 on this node, which the shared folder would hide; end them"; fi
  mkdir -p "$target"
  case $2 in
  /*)
    # A path on the root file system is a mount point whose file system is missing.
    if [ ! -d "$2" ] || [ "$(findmnt -no TARGET -T "$2" | tail -n 1)" = / ]; then fail "$2 is not on a mounted file system yet"; fi
    mount --bind "$2" "$target"
    ;;
  -) if [ "$protocol" = sftp ]; then attach_sftp "$1"; else attach_nfs "$server:$1" "$3"; fi ;;
  *) attach_nfs "$2" "$3" ;;
  esac
}

attach_nfs() { share_mount_nfs "$1" "$target" "nosuid,nodev,$2"; }

attach_sftp() {
  raw=$run/sftp/$(echo "$1" | tr / :)
  echo "slurm-shares $host_key" > $run/known_hosts
  share_mount_sftp "$server:$1" 2051 /etc/slurm/shares.key $run/known_hosts "$raw" "$target" 9>&- > /dev/null 2>&1 ||
    { echo "$1 cannot be mounted from $server yet" >&2; return 1; }
}

# Programs that have files open keep them.
detach() {
  if [ "$1" = /home ]; then
    for name in $(mounted_homes); do
      if [ -e "$run/homes/$name" ]; then umount --lazy --no-canonicalize "/home/$name"; fi
    done
    # Only empty mount points that were created for the mount.
    for record in "$run"/homes/*; do
      if [ -s "$record" ]; then rmdir "/home/${record##*/}"; fi
    done
    rm -rf $run/homes $run/local_homes $warning
  fi
  for point in "$(target_of "$1")" "$run/sftp/$(echo "$1" | tr / :)"; do
    if is_mounted "$point"; then umount --lazy --no-canonicalize "$point"; fi
  done
  rm -f "$(record_of "$1")"
}

# Whether a local home has only what a new account gets.
is_unused() {
  [ -d "/home/$1" ] && [ ! -L "/home/$1" ] || return 1
  ! has_own_files "$1" && ! grep -qs '^[^#]' "/home/$1/.ssh/authorized_keys"
}

# create_homes FOLDER: for the users of Slurm. A server that refuses root has to have them already.
create_homes() {
  listed_users | with_usual_home | while read -r name; do
    [ ! -e "$1/$name" ] || continue
    new=$(mktemp -d "$1/.new.XXXXXX" 2> /dev/null) || continue
    { cp -RP /etc/skel/. "$new" && chown -hR "$name:" "$new" && mv -T "$new" "$1/$name"; } || rm -rf "$new"
  done
}

# The id of an account that only the server has may belong to somebody else here. The plan has compared those of the users.
has_same_owner() {
  owner=$(stat -c %U "$homes/$1") || return
  case " root $1$users" in *" $owner "*) ;; *) return 1 ;; esac
}

# A mount follows its folder when a restore moves that aside on the server. SFTP finds folders by their names instead.
detach_replaced_homes() {
  ! is_mounted "$run/sftp/:home" || return 0
  for name in $(mounted_homes); do
    # shellcheck disable=SC3013
    if [ ! -e "$run/homes/$name" ] || [ "$homes/$name" -ef "/home/$name" ] || [ ! -d "$homes/$name" ]; then continue; fi
    umount --lazy --no-canonicalize "/home/$name" || continue
    if [ -s "$run/homes/$name" ]; then rmdir "/home/$name"; fi
  done
}

# For the homes of others than Slurm's users, which the server may cease to export.
detach_withdrawn_homes() {
  offered=$(timeout -s KILL 5 ls "$homes") || return 0
  for name in $(mounted_homes); do
    if [ ! -e "$run/homes/$name" ] || printf '%s\n' "$offered" "$slurm_users" | grep -qxF "$name"; then continue; fi
    umount --lazy --no-canonicalize "/home/$name" || continue
    release "/home/$name"
    if [ -s "$run/homes/$name" ]; then rmdir "/home/$name"; fi
    rm "$run/homes/$name"
  done
}

attach_homes() {
  mkdir -p $run/homes "${warning%/*}"
  slurm_users=$(listed_users | with_usual_home)
  detach_withdrawn_homes
  detach_replaced_homes
  mounted=" $(mounted_homes | tr '\n' ' ')"
  for home in "$homes"/*; do
    name=${home##*/}
    case $name in lost+found | *[!A-Za-z0-9_.@-]*) continue ;; esac
    case $mounted in *" $name "*) continue ;; esac
    if [ ! -d "$home" ] || [ -L "$home" ] || [ -L "/home/$name" ]; then continue; fi
    has_same_owner "$name" || continue
    if ! is_empty "/home/$name"; then
      case $users in *" $name "*) is_unused "$name" || continue ;; *) continue ;; esac
    fi
    if [ -e "/home/$name" ] && is_in_use "/home/$name"; then continue; fi
    if [ -e "/home/$name" ]; then : > "$run/homes/$name"; else echo created > "$run/homes/$name" && mkdir "/home/$name"; fi
    mount --bind "$home" "/home/$name" && mounted="$mounted$name "
  done
  # Mount points that were created for the mount are removed with it.
  # shellcheck disable=SC2046
  protect $(for name in $mounted; do if [ -e "$run/homes/$name" ] && [ ! -s "$run/homes/$name" ]; then echo "/home/$name"; fi; done)
  report_local_homes
}

# slurm-health keeps jobs off a node on which a user of Slurm has another home than on the server.
report_local_homes() {
  for name in $slurm_users; do
    case $mounted in *" $name "*) ;; *) [ ! -e "/home/$name" ] || echo "$name" ;; esac
  done | update $run/local_homes
  local_homes=
  for name in $users $(ls /home); do
    case "$mounted$local_homes " in *" $name "*) continue ;; esac
    # Other local accounts, such as administrators, are meant to have local homes.
    case $users in *" $name "*) ;; *) if [ ! -d "$homes/$name" ] || grep -q "^$name:" /etc/passwd; then continue; fi ;; esac
    local_homes="$local_homes $name"
  done
  if [ -z "$local_homes" ]; then rm -f $warning; return; fi
  printf '%s\n' "these homes are not shared, since they are in use on the node or are missing or have another owner on the server:$local_homes" \
    "copy the files to the home on the server, and rename the folder in /home of the node" > $warning
}

# Log-ins need their shared homes, and the second sshd its port and the files.
selinux_settings() {
  echo "$folders" | while read -r path source _; do
    if is_served "$source"; then
      [ "$protocol" != sftp ] || echo 2051 ssh_chroot_rw_homedirs
    elif [ "$path" = /home ] && [ "$source" != host ]; then
      if [ "$source$protocol" = -sftp ]; then echo use_fusefs_home_dirs; else echo use_nfs_home_dirs; fi
    fi
  done
}

# has_lost_server PATH: whether it is mounted from a former address of its server, and gets no answer there.
has_lost_server() {
  awk -v source="$server:$1" '$1 == source || $1 == "root@" source { exit 1 }' /proc/self/mounts &&
    ! timeout -s KILL 5 stat -f "$(target_of "$1")" > /dev/null 2>&1 9>&-
}

apply() (
  load
  install -d -m 700 $run
  mkdir -p $run/mounted ${protected%/*}
  exec 9> $run/lock
  flock 9
  for record in "$run"/mounted/*; do
    [ -e "$record" ] || continue
    read -r path source _ < "$record"
    used=nfs
    if is_mounted "$run/sftp/${record##*/}"; then used=sftp; fi
    # A stale mount, and a FUSE mount whose program has ended, report that at once.
    if ! echo "$folders" | grep -qxFf "$record" || ! is_mounted "$(target_of "$path")" ||
      { [ "$source" = - ] && { [ $used != "$protocol" ] || has_lost_server "$path"; }; } ||
      LC_ALL=C timeout -s KILL 2 stat -f "$(target_of "$path")" 2>&1 | grep -qE 'not connected|Stale file handle'; then
      detach "$path"
    fi
  done
  # shellcheck disable=SC2046
  release $(former_places)
  # shellcheck disable=SC2046
  selinux_require slurm $(selinux_settings)
  serve
  echo "$folders" | {
    status=0
    while read -r path source mode options machine; do
      if is_served "$source"; then continue; fi
      if [ "$source" = host ]; then
        if [ "$is_head" = yes ] && has_shared_home && timeout -s KILL 5 stat -f /home > /dev/null; then create_homes /home; fi
        continue
      fi
      if [ ! -e "$(record_of "$path")" ]; then
        (attach "$path" "$source" "$options") < /dev/null || { status=1; continue; }
        echo "$path $source $mode $options $machine" > "$(record_of "$path")"
      fi
      if [ "$path" != /home ]; then
        protect "$path"
      elif timeout -s KILL 5 stat -f $homes > /dev/null; then
        if [ "$is_head" = yes ] && [ "$source" != - ]; then create_homes $homes; fi
        attach_homes
      fi
    done
    exit $status
  }
) 2> /run/slurm-shares.error

check() {
  load
  echo "$folders" | while read -r path source _; do
    case ${1:-$path}/ in "$path"/*) ;; *) continue ;; esac
    if is_served "$source"; then continue; fi
    if [ "$source" = host ]; then
      has_shared_home || fail "/home is not mounted from its server"
      timeout -s KILL 20 stat -f /home > /dev/null 2>&1 || fail "the server of /home does not answer"
      continue
    fi
    if [ ! -e "$(record_of "$path")" ] || ! is_mounted "$(target_of "$path")"; then fail "the shared folder $path is not mounted"; fi
    timeout -s KILL 20 stat -f "$(target_of "$path")" > /dev/null 2>&1 || fail "the server of the shared folder $path does not answer"
  done
}

wait_for_mounts() {
  load
  for _ in $(seq 120); do
    missing=$(echo "$folders" | while read -r path source _; do
      if [ "$source" = host ]; then has_shared_home || echo "$path"; continue; fi
      is_served "$source" || [ -e "$(record_of "$path")" ] || echo "$path"
    done | xargs)
    # The homes are mounted before the lock is released.
    if [ -z "$missing" ]; then flock -w 20 $run/lock true; return 0; fi
    sleep 0.5
  done
  fail "fatal: shared folders are not mounted: $missing"
}

start() {
  # systemd reads a unit anew that it has not used yet, and a reload takes long.
  if systemctl is-enabled --quiet slurm-shares || systemctl is-active --quiet slurm-shares; then systemctl daemon-reload; fi
  systemctl enable --no-reload --quiet slurm-shares && systemctl start slurm-shares || exit
  end=$(($(date +%s) + 300))
  until systemctl reload slurm-shares 2> /dev/null; do
    said=$(grep -E 'would hide|already|symbolic link|does not start' /run/slurm-shares.error) && fail "$said"
    [ "$(date +%s)" -lt $end ] || fail "$(tail -n 1 /run/slurm-shares.error)"
    sleep 1
  done
  if [ -e $warning ]; then echo "warning: $(head -n 1 $warning)"; fi
}

stop() {
  unit_is_ending slurm-shares.service || return 0
  # A run that has begun would mount them again. The lock is held until it has been ended.
  if [ -d $run ]; then exec 9> $run/lock && flock -w 10 9; fi
  for record in "$run"/mounted/*; do
    if [ -e "$record" ]; then detach "$(cut -d ' ' -f 1 "$record")"; fi
  done
  awk -v top=$run/export/ 'index($5, top) == 1 { print $5 }' /proc/self/mountinfo | xargs -r umount --lazy
  share_kill_sftp_mounts slurm-shares.service
  unit_end_processes slurm-shares.service
  # During a reboot, clients have to wait instead of being refused.
  [ "$(systemctl is-system-running)" != stopping ] || return 0
  if [ -e $exports ]; then
    rm -f $exports $run/exported
    exportfs -r
    rmdir $placeholder 2> /dev/null
  fi
  # shellcheck disable=SC2046
  release $(cat $protected 2> /dev/null)
  rm -f $protected
  selinux_require slurm
}

# The unit stays idle, since `up` would start it again.
end() {
  if grep -qx shared=yes /etc/slurm/settings; then fail "remove \`shared\` from the cluster file, and run \`muster up\` first"; fi
  rm -f /etc/slurm/shares
  systemctl stop slurm-shares
  systemctl start slurm-shares
}

case ${1:-} in
start) start ;;
apply) apply ;;
watch) while :; do [ ! -e /etc/slurm/shares ] || "$0" apply; sleep 10; done ;;
check) [ ! -e /etc/slurm/shares ] || check "${2:-}" ;;
end) end ;;
wait) wait_for_mounts ;;
stop) stop ;;
*) echo "usage: slurm-shares start | check [PATH] | end" >&2; exit 2 ;;
esac
