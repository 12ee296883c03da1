#!/bin/sh
# slurm-start DAEMON: starts it, or starts it anew, with what is in its files. What it says when it cannot is shown.
# slurm-start conversion: only waits for a slurmdbd that is starting.
production=''
# shellcheck source=/dev/null
. /etc/slurm/settings
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh

wait_for_conversion() {
  tenths=0
  while [ "$(systemctl show --value --property=SubState slurmdbd)" = start-post ]; do
    if [ $((tenths % 600)) = 50 ]; then echo "waiting for slurmdbd, which converts its database; see \`journalctl -u slurmdbd\`"; fi
    tenths=$((tenths + 1))
    sleep 0.1
  done
}

# A new controller ends jobs that wait for a node which is not in its file any more. They may run on others.
spare_jobs() {
  squeue -h -a -t PD -o '%F|%n' | sort -u | while IFS='|' read -r id wanted; do
    case $wanted in "" | "(null)") continue ;; esac
    left=
    gone=
    for node in $(scontrol show hostnames "$wanted"); do
      if grep -q "^NodeName=$node " /etc/slurm/slurm.conf; then left="$left,$node"; else gone="$gone $node"; fi
    done
    if [ -n "$gone" ] && scontrol update jobid="$id" reqnodelist="${left#,}"; then
      echo "job $id was to run on$gone, and runs elsewhere"
    fi
  done
}

# A controller that stops drops the launches that it has not sent yet; such jobs stay RUNNING without ever running.
# Partitions that are down accept jobs but start none. The new controller takes their state from its file.
# The time limit is that of the reload.
# Jobs that wait for a node to be powered on do not count: it cannot be created during this run, and they survive a restart.
launching() {
  [ -n "$(squeue -h -a -t CF,R -o %i)" ] || return 0
  waiting=$(sinfo -h -a -t powering_up,powered_down -o %N | paste -sd ,)
  # Time for slurm-await-nodes to end.
  [ -z "$waiting" ] || sleep 1
  { squeue -h -a -t CF -o %i; [ -z "$waiting" ] || squeue -h -a -t CF -w "$waiting" -o %i; } | sort | uniq -u
}

# A new controller aborts the jobs of nodes whose number of cores has changed, as when it first learns that cores have two threads.
finish_jobs_on_changed_nodes() {
  changed=$(sinfo -h -a -N -o '%N %X %Y' | awk 'NR == FNR { cores[$1] = $2 * $3; next } /^NodeName=/ {
    value["ThreadsPerCore"] = 1
    for (i = 1; i <= NF; i++) { split($i, pair, "="); value[pair[1]] = pair[2] }
    name = value["NodeName"]
    if (name in cores && cores[name] != value["CPUs"] / value["ThreadsPerCore"]) print name
  }' - /etc/slurm/slurm.conf | paste -sd ,)
  last=
  while [ -n "$changed" ] && jobs=$(squeue -h -a -t R,S -w "$changed" -o %i | xargs) && [ -n "$jobs" ]; do
    if [ "$jobs" != "$last" ]; then echo "waiting for jobs on $changed, whose cores are counted differently from now on: $jobs"; fi
    last=$jobs
    sleep 1
  done
}

finish_launches() {
  partitions=$(sinfo -h -a -o '%R %a' | grep -E ' (up|drain)$')
  trap 'set_partitions; rm -f /run/slurm-start.closed; exit 1' TERM
  touch /run/slurm-start.closed
  set_partitions down
  last=
  while starting=$(launching | xargs); [ -n "$starting" ] || sdiag | grep -q REQUEST_BATCH_JOB_LAUNCH; do
    if [ "$starting" != "$last" ]; then echo "waiting for starting jobs (\`scancel\` ends one that hangs): $starting"; fi
    last=$starting
    sleep 0.2
  done
}

# set_partitions [STATE]: without a state, each gets the one that it had.
set_partitions() {
  echo "$partitions" | while read -r name state; do
    if [ -n "$name" ]; then scontrol update partitionname="$name" state="${1:-$state}"; fi
  done
}

# Neither a daemon nor a command of Slurm works without it, and its own reload runs only for a new key.
systemctl start munge
[ "$1" = slurmd ] || wait_for_conversion
[ "$1" != conversion ] || exit 0
if [ "$1" = slurmdbd ]; then echo "starting slurmdbd; after an update of Slurm, it first converts its database"; fi

# The slurmd of a head needs the controller.
if [ "$1" != slurmdbd ] && awaits_jobs; then
  echo "$1 starts when the jobs are restored"
  exit 0
fi

running=$(systemctl is-active "$1")
if [ "$1" = slurmctld ] && [ "$running" = active ]; then
  finish_launches
  spare_jobs
  finish_jobs_on_changed_nodes
  # When `production` is turned on, nodes need other plugins. Each fetches the new slurm.conf when its slurmd restarts.
  if [ "$production" = yes ] && ! scontrol show config | setting GresTypes | grep -qw gpu; then running=outdated; fi
fi
begun=$(date +@%s)
if ! systemctl restart "$1" 2>/dev/null; then
  journalctl --sync
  said=$(journalctl -q _SYSTEMD_UNIT="$1.service" --since "$begun" -o cat --no-pager)
  echo "$said" | tail -n 20 >&2
  reason=$(echo "$said" | grep -iE 'fatal|error|unable|cannot|invalid|unrecognized' | head -n 1)
  echo "$1 does not start: ${reason:-see journalctl -u $1}" >&2
  exit 1
fi
[ "$1" = slurmctld ] || exit 0
# The check of the next change compares them, to find what was set by hand.
scontrol --all --oneliner show partitions | partition_options > /var/lib/slurm/partitions
# The daemons of the nodes take their files from the controller; a new one hands them out when it is told to.
[ "$running" != active ] || scontrol reconfigure
