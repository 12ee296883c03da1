#!/bin/sh
# Ends the jobs that have died with a machine. Slurm notices them late, or never.
# slurm-lost-jobs node:    those of this compute node. It has to run after a boot, before slurmd starts.
# slurm-lost-jobs clients: those whose `srun` or `salloc` ran on this head before its boot, once none of their steps runs.
set -u
node='' node_flags='' reason=''
# shellcheck source=/dev/null
. /etc/slurm/settings
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh
no_clients=/run/slurm-lost-jobs.done

await_controller() {
  deadline=$(($(date +%s) + 40))
  until timeout 20 scontrol ping 2> /dev/null | grep -qw UP; do
    [ "$(date +%s)" -lt $deadline ] || { echo "error: the controller does not answer" >&2; exit 1; }
    sleep 1
  done
}

# Slurm requeues the batch jobs of a node that is down, and takes the node back when slurmd registers.
end_jobs_of_node() {
  await_controller
  read_node "$node" || return 0
  # Jobs wait for the start of such a node.
  case $node_flags in *POWER*) return 0 ;; esac
  jobs=$(timeout 20 squeue -h -a -t R,S -w "$node" -o %i) || exit 1
  [ -z "$jobs" ] || scontrol update nodename="$node" state=down reason="${reason:-its machine was lost}"
}

# It asks the nodes, since the controller may have lost the end of a step. An error counts as a step.
has_steps() {
  said=$(timeout 30 sstat --allsteps --noheader --parsable2 --jobs="$1" --format=jobid 2>&1) || return 0
  echo "$said" | grep -viE '\.extern$|no steps running' | grep -q .
}

end_jobs_of_clients() {
  [ ! -e $no_clients ] || return 0
  boot=$(($(date +%s) - $(cut -d . -f 1 /proc/uptime)))
  jobs=$(SLURM_TIME_FORMAT=%s timeout 20 squeue -h -a -t R -O JobID:20,BatchFlag:3,SubmitTime:20,AllocNodes:260,Name:20) || return 0
  # `salloc --no-shell` has no client.
  jobs=$(echo "$jobs" | awk -v boot=$boot -v host="$(uname -n | cut -d . -f 1)" '
    { sub(/\..*/, "", $4) }
    $2 == "0" && $3 + 0 > 0 && $3 < boot && ($4 == host || $4 == "localhost") && $5 != "no-shell" { print $1 }')
  [ -n "$jobs" ] || touch $no_clients
  for job in $jobs; do
    has_steps "$job" || { scancel "$job" && echo "job $job is cancelled, since its client has ended with the former boot"; }
  done
}

case ${1:-} in
node) end_jobs_of_node ;;
clients) end_jobs_of_clients ;;
*) echo "usage: slurm-lost-jobs node|clients" >&2; exit 2 ;;
esac
