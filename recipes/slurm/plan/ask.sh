#!/bin/sh
# Prints what decide.j2 has to know of a machine, as lines of a key and a value. The recipe may not be installed yet.
# shellcheck disable=SC2089,SC2090
users='{{ vars.users | map(attribute="name") | join(" ") }}'
uids='{{ vars.users | map(attribute="uid") | join(" ") }}'
groups='{{ let.further_groups | join(" ") }}'
gids='{{ vars.users | map(attribute="gid") | select("lt", 1000) | unique | join(" ") }}'
cleaned_folders='{{ let.cleaned_folders | map(attribute="path") | join(" ") }}'
export LC_ALL=C

echo "host $(uname -n | cut -d . -f 1)"
sed -n 's/^SLURMD_OPTIONS="--conf-server .* -N \([^ "]*\).*/name \1/p' /etc/default/slurmd 2> /dev/null || true
if [ -e /usr/local/sbin/slurm-check ] && [ ! -e /usr/local/lib/slurm/read.sh ]; then echo "lacks_library yes"; fi
if [ -e /etc/slurm/slurm.conf ]; then echo "has_conf yes"; fi
if grep -qsx has_foreign_conf=yes /etc/slurm/settings; then echo "had_foreign_conf yes"; fi

# The installed release, or else the one that would be installed.
[ "${package_manager?}" = apt-get ] && package=slurm-client || package=slurm
own_release='{{ vars.own_packages.release if vars.own_packages }}'
own_names='{{ vars.own_packages.names if vars.own_packages }}'
[ "$package$own_names" != slurm-clientslurm-smd ] || package=slurm-smd-client
{ package_version "$package" || echo "$own_release" | grep . || command -v sinfo > /dev/null || package_candidate "$package"; } |
  sed -n 's/^\([0-9][0-9]\.[0-9][0-9]\).*/release \1/p'

echo "noexec $(for folder in /var/lib/slurm/slurmd /var/spool/slurm/d; do allows_programs $folder || echo $folder; done | xargs)"
if ${has_selinux:?}; then echo "has_selinux yes"; fi
echo "firewall ${host_firewall?}"

if ! systemd-detect-virt --container --quiet && { grep -qw nfsd /proc/filesystems || modprobe --dry-run --quiet nfsd; }; then
  echo "serves_nfs yes"
fi

if findmnt -rno FSTYPE -T /home | grep -qE '^(nfs|autofs|cifs|ceph|lustre|gpfs|beegfs|fuse)'; then echo "mounts_home yes"; fi
if grep -qsE '^/home[[:space:]]' /var/lib/nfs/etab; then echo "exports_home yes"; fi
sed -n -e 's|^/home host .*|homes host|p' -e 's|^/home - .*|homes cluster|p' /etc/slurm/shares 2> /dev/null || true

for user in $users; do
  if entry=$(getent passwd "$user"); then
    gid=$(echo "$entry" | cut -d : -f 4)
    primary=$(getent group "$gid" | cut -d : -f 1 | grep -x '[a-z_][a-z0-9_.-]*') || primary=$user
    printf '%s\n' "group.$user $primary" "gid.$primary $gid"
  else
    groups="$groups $user"
  fi
done
# shellcheck disable=SC2086
getent group root $groups | awk -F : '{ print "gid." $1, $3 }'
# shellcheck disable=SC2086
getent group root $gids | awk -F : '{ print "named." $3, $1 }'
# Directories answer only for ids that are named.
# shellcheck disable=SC2046,SC2086
echo "taken $({ cat /etc/group; getent group $uids $(seq 60600 60649); } | cut -d : -f 3 | xargs)"

for folder in $cleaned_folders; do timeout -s KILL 5 stat -c "folder.$folder %i.%W" "$folder" 2> /dev/null || true; done

[ -e /usr/local/lib/slurm/read.sh ] || exit 0
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh
echo "jobs $(jobs_on_this_node | xargs)"

[ -e /etc/slurm/nodes ] || exit 0
if saved=$(release_of_state "$(setting StateSaveLocation < /etc/slurm/slurm.conf)"); then echo "state $saved"; fi

systemctl is-active --quiet slurmctld || exit 0
# The installed library may lack this function.
if command -v with_reachable_head > /dev/null && work=$(mktemp -d -p /run); then
  trap 'rm -r "$work"' EXIT
  export SLURM_CONF="$work/slurm.conf"
  with_includes /etc/slurm/slurm.conf > "$work/whole"
  with_reachable_head "$work/whole" > "$SLURM_CONF"
fi
shown=$(timeout 20 scontrol --all --oneliner show partitions) || exit 0
# slurm-start closes all partitions for a moment.
[ ! -e /run/slurm-start.closed ] || exit 0
echo "partitions $(echo "$shown" | partitions_made_by_hand /etc/slurm/slurm.conf | paste -sd ';')"
echo "closed { $(echo "$shown" | partitions_closed_by_hand /etc/slurm/slurm.conf | sed 's/\(.*\) \(.*\)/"\1":"\2"/' | paste -sd ,) }"
