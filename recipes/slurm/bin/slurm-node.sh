#!/bin/sh
# slurm-node configure: chooses the plugins that this node can run.
# slurm-node prepare:   runs before each start of slurmd.
# slurm-node upkeep:    runs the periodic tasks of the node's roles.
# slurm-node stopped:   runs after that, and ends the limits of users if the recipe leaves.
set -u
node='' address='' roles='' elastic='' production='' resolves_names='' mail='' slurm_user='' clean_after=''
# shellcheck source=/dev/null
. /etc/slurm/settings
started=/run/slurmd.started
mail_spool=/var/lib/slurm/mail

has_role() { case $roles in *" $1 "*) ;; *) return 1 ;; esac }
is_controller() { has_role head || has_role backup; }

# write FILE LINE…
write() {
  file=$1
  shift
  printf '%s\n' "$@" > "$file.$$" && chmod 644 "$file.$$" && mv "$file.$$" "$file"
}

# Prints why jobs cannot be confined, if so.
obstacle() {
  if systemd-detect-virt --container --quiet; then
    echo "the node is a container or a sandbox"
  elif [ ! -e /sys/fs/cgroup/cgroup.controllers ]; then
    echo "the node does not use cgroup v2"
  else
    for controller in cpuset memory; do
      grep -qw $controller /sys/fs/cgroup/cgroup.controllers || { echo "the kernel lacks the controller $controller"; return; }
    done
  fi
}

configure() {
  [ -d /var/lib/slurm ] || install -d /var/lib/slurm
  if is_controller && [ ! -d $mail_spool ]; then install -d -m 700 -o "$slurm_user" $mail_spool; fi
  if systemctl is-active --quiet slurmd; then touch $started; fi
  reason=$(obstacle)
  # A cluster that was taken over continues its numbers.
  numbers=$(sed 's/^/FirstJobId=/' /var/lib/slurm/first-job-id 2> /dev/null)
  if [ -z "$reason" ]; then
    write /etc/slurm/node.conf ProctrackType=proctrack/cgroup TaskPlugin=task/cgroup,task/affinity ${numbers:+"$numbers"}
    write /etc/slurm/node-cgroup.conf CgroupPlugin=cgroup/v2 \
      ConstrainCores=yes ConstrainRAMSpace=yes ConstrainSwapSpace=yes ConstrainDevices=yes
    rm -f /run/muster/warnings/slurm-cgroups
    return
  fi
  write /etc/slurm/node.conf ProctrackType=proctrack/linuxproc TaskPlugin=task/none SlurmdParameters=config_overrides \
    JobAcctGatherParams=OverMemoryKill,UsePss ${numbers:+"$numbers"}
  write /etc/slurm/node-cgroup.conf CgroupPlugin=cgroup/v1
  if has_role compute && [ "$production" = yes ]; then
    mkdir -p /run/muster/warnings
    printf '%s\n' "Slurm does not confine jobs, since $reason" \
      "use machines with their own kernel and cgroup v2; until then, Slurm only ends jobs that stay above their memory" \
      > /run/muster/warnings/slurm-cgroups
  fi
}

prepare() {
  configure
  # It creates the device files of NVIDIA's driver.
  if command -v nvidia-smi > /dev/null; then timeout 60 nvidia-smi -L; fi
  rm -f /run/slurmd.options
  if pidof -q slurmstepd; then return 0; fi
  SLURMD_OPTIONS=
  # shellcheck source=/dev/null
  . /etc/default/slurmd
  # Somebody has replaced the options, and slurmd says best what is wrong with them.
  case $SLURMD_OPTIONS in *"--conf-server "*) ;; *) return 0 ;; esac
  servers=${SLURMD_OPTIONS#*--conf-server }
  export SLURM_CONF_SERVER="${servers%% *}"
  if [ ! -e $started ]; then
    slurm-lost-jobs node || exit
    touch $started
  fi
  [ "$elastic" = yes ] || return 0
  # Slurm waits for a boot after its request.
  echo "SLURMD_OPTIONS=\"$SLURMD_OPTIONS -b\"" > /run/slurmd.options
  timeout 20 scontrol update nodename="$node" nodeaddr="$address" nodehostname="$node" || true
}

# For the exporter of the recipe `monitoring`.
write_metrics() {
  folder=/var/lib/prometheus/node-exporter
  [ -d $folder ] || return 0
  if nodes=$(sinfo -haN -o '%N %P %T %C') && jobs=$(squeue -har -o '%P %a %T'); then
    write $folder/slurm.prom "slurm_up 1" \
      "$(echo "$nodes" | awk -v q='"' 'NF == 4 {
        sub(/\*$/, "", $2)
        state = $3 ~ /[~%]$/ ? "off" : $3 ~ /#$/ ? "starting" : $3 ~ /\*$/ ? "unreachable" : $3
        sub(/[^a-z_]+$/, "", state)
        split($4, cpus, "/")
        labels = "node=" q $1 q ",partition=" q $2 q
        print "slurm_node_state{" labels ",state=" q state q "} 1"
        print "slurm_node_cpus{" labels "} " cpus[4]
        print "slurm_node_cpus_allocated{" labels "} " cpus[1]
      }' | sort)" \
      "$(echo "$jobs" | tr -d '"\134' | sort | uniq -c | awk -v q='"' 'NF == 4 {
        print "slurm_jobs{partition=" q $2 q ",account=" q $3 q ",state=" q tolower($4) q "} " $1
      }')"
  else
    write $folder/slurm.prom "slurm_up 0"
  fi
}

warn_of_dropped_mail() {
  warning=/run/muster/warnings/slurm-mail
  if [ "$mail" = no ] && [ -n "$(find $mail_spool/dropped -mtime -1 2> /dev/null)" ]; then
    mkdir -p ${warning%/*}
    write $warning "a job has asked for mail, which the cluster cannot send" "set \`mail\` under \`vars\`; otherwise this warning ends after a day"
  else
    rm -f $warning $mail_spool/dropped
  fi
}

# For new homes and new administrators, and for settings that have left the file.
watch_limits() {
  while :; do
    slurm-login-limits apply
    slurm-quotas apply
    sleep 60
  done
}

stopped() {
  # shellcheck source=/dev/null
  . /usr/local/lib/slurm/host.sh
  unit_is_ending slurm-upkeep.service && [ "$(systemctl is-system-running)" != stopping ] || return 0
  slurm-login-limits remove
  slurm-quotas remove
}

upkeep() {
  configure
  # The plan asks again if `clean_after` returns.
  [ -n "$clean_after" ] || rm -rf /var/lib/slurm/cleaning
  watch_limits &
  if [ "$resolves_names" = yes ]; then slurm-names watch & fi
  while sleep 10; do
    if has_role compute; then
      slurm-when-idle continue
      slurm-health
      # Large folders must not delay the checks.
      if [ -d /var/lib/slurm-job-tmp ]; then flock -n /run/slurm-job-tmp.lock slurm-job-tmp sweep & fi
    fi
    if has_role head && systemctl is-active --quiet slurmctld; then slurm-lost-jobs clients; fi
    if has_role head && [ ! -e /var/lib/slurm-takeover ] && systemctl is-active --quiet slurmdbd; then slurm-limits; fi
    if [ "$production" = yes ] && is_controller; then write_metrics; fi
    if is_controller; then warn_of_dropped_mail; fi
  done
}

case ${1:-} in
configure) configure ;;
prepare) prepare ;;
upkeep) upkeep ;;
stopped) stopped ;;
*) echo "usage: slurm-node configure|prepare|upkeep|stopped" >&2; exit 2 ;;
esac
