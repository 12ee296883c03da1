#!/bin/sh
# slurm-limits: gives the accounts of /etc/slurm/limits their shares, their limits, and the members of their groups.
set -eu
cluster=''
# shellcheck source=/dev/null
. /etc/slurm/settings
members=/var/lib/slurm/members
wanted=/var/lib/slurm/accounts.wanted
applied=/var/lib/slurm/limits.applied
warning=/run/muster/warnings/slurm-groups
mkdir -p /var/lib/slurm "${warning%/*}"
exec 9> /run/slurm-limits.lock
flock 9

touch $members
: > $warning.new
grep -v '^#' /etc/slurm/limits | while read -r account _ _ _ _ _ group; do
  [ -n "$group" ] || continue
  if entry=$(getent group "$group"); then
    echo "${entry##*:}" | tr , '\n' | sed -n "s/^[A-Za-z0-9_][A-Za-z0-9_.@-]*\$/& $account None/p" | sort
  else
    # The directory may just be unavailable.
    grep -F " $account " $members || true
    printf '%s\n' "the group $group is unknown, so the account $account keeps its users" \
      "check the directory with \`getent group $group\` on the head" > $warning.new
  fi
done > $members.new
mv $members.new $members
mv $warning.new $warning
cat $members /etc/slurm/accounts > $wanted

# The accounting knows of GPUs only after the controller's first start.
gpu=$(sacctmgr -nP show tres format=name | grep -x gpu) || true
sum=$({ cat $wanted /etc/slurm/limits; echo "$gpu"; } | sha256sum)
[ "$sum" != "$(cat $applied 2> /dev/null)" ] || exit 0

slurm-accounts "$cluster"
grep -v '^#' /etc/slurm/limits | while read -r account share jobs cpus gpus time _; do
  if [ -z "$(sacctmgr -nP show assoc cluster="$cluster" account="$account" format=account)" ]; then
    sacctmgr -i add account "$account" cluster="$cluster"
  fi
  said=$(sacctmgr -i modify account where name="$account" cluster="$cluster" \
    set fairshare="$share" grpjobs="$jobs" grptres="cpu=$cpus${gpu:+,gres/gpu=$gpus}" maxwall="$time" 2>&1) ||
    case $said in *"Nothing modified"*) ;; *) echo "account $account: $said" >&2; exit 1 ;; esac
done
echo "$sum" > $applied
