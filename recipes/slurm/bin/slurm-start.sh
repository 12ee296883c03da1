#!/bin/sh
# slurm-start DAEMON: starts it, or starts it anew, with what is in its files. What it says when it cannot is shown.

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
{% if vars.production %}
# Jobs that wait for a node to be powered on do not count: it cannot be created during this run, and they survive a restart.
launching() {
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

{% endif %}
finish_launches() {
  partitions=$(sinfo -h -a -o '%R %a' | grep -E ' (up|drain)$')
  trap 'set_partitions; exit 1' TERM
  set_partitions down
  last=
  while starting=$({{ "launching" if vars.production else "squeue -h -a -t CF -o %i" }} | xargs); [ -n "$starting" ] || sdiag | grep -q REQUEST_BATCH_JOB_LAUNCH; do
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

running=$(systemctl is-active "$1")
if [ "$1" = slurmctld ] && [ "$running" = active ]; then
  finish_launches
  spare_jobs
{% if vars.production %}
  finish_jobs_on_changed_nodes
  # When `production` is turned on, nodes lack the files that the new slurm.conf includes. Each fetches it once it has them.
  scontrol show config | grep -q NO_CONF_HASH || running=outdated
{% endif %}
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
# The daemons of the nodes take their files from the controller; a new one hands them out when it is told to.
if [ "$1" = slurmctld ] && [ "$running" = active ]; then
  scontrol reconfigure
fi
