#!/bin/sh
# slurm-limits: gives accounts and users the settings of /etc/slurm/limits. Only lines that are new or gone take effect,
# so that what was set by hand stays.
set -eu
cluster=''
# shellcheck source=/dev/null
. /etc/slurm/settings
members=/var/lib/slurm/members
wanted=/var/lib/slurm/accounts.wanted
applied=/var/lib/slurm/limits.applied
in_force=/var/lib/slurm/limits.set
warning=/run/muster/warnings/slurm-groups
mkdir -p /var/lib/slurm "${warning%/*}"
exec 9> /run/slurm-limits.lock
flock 9

touch $members $in_force
: > $warning.new
grep -v '^#' /etc/slurm/limits | while read -r account _ setting group; do
  [ "$setting" = members ] || continue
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

grep -v '^#' /etc/slurm/limits | awk 'NF && $3 != "members"' > $in_force.new
# `muster access end` lets an account expire on day 3. Its remaining processes must not submit further jobs.
awk 'NR == FNR { if ($8 == 3) ended[$1]; next } $1 in ended { print $2, $1, "GrpSubmitJobs", 0 }' \
  FS=: /etc/shadow FS=' ' $wanted >> $in_force.new
# The accounting knows of GPUs only after the controller's first start.
if grep -q gres/gpu $in_force.new; then
  known=$(sacctmgr -nP show tres format=name)
  echo "$known" | grep -qx gpu || sed -i '/gres\/gpu/d' $in_force.new
fi
sum=$(cat $wanted $in_force.new | sha256sum)
[ "$sum" != "$(cat $applied 2> /dev/null)" ] || exit 0

# apply ACCOUNT USER SETTING VALUE
apply() {
  if [ "$2" = - ]; then set -- "$3=$4" account where name="$1"; else set -- "$3=$4" user where name="$2" account="$1"; fi
  change=$1
  shift
  said=$(sacctmgr -i modify "$@" cluster="$cluster" set "$change" 2>&1) ||
    case $said in *"Nothing modified"*) ;; *) echo "$*: $said" >&2; exit 1 ;; esac
}

slurm-accounts "$cluster"
while read -r account user setting _; do
  grep -q "^$account $user $setting " $in_force.new || apply "$account" "$user" "$setting" -1
done < $in_force
grep -vxFf $in_force $in_force.new | while read -r account user setting value; do
  if [ -z "$(sacctmgr -nP show assoc cluster="$cluster" account="$account" format=account)" ]; then
    sacctmgr -i add account "$account" cluster="$cluster"
  fi
  apply "$account" "$user" "$setting" "$value"
done
mv $in_force.new $in_force
echo "$sum" > $applied
