#!/bin/sh
# Ends the jobs that have died with a machine. Slurm notices them late, or never.
# slurm-lost-jobs node:    those of this compute node. It has to run after a boot, before slurmd starts.
# slurm-lost-jobs clients: those whose `srun` or `salloc` was seen on this head before its boot, once none of their steps runs.
set -u
node='' node_flags='' reason=''
# shellcheck source=/dev/null
. /etc/slurm/settings
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh
# Both have the id and the time of submission of each job: with a client in this boot, and in a former one.
clients=/var/lib/slurm/clients
lost=/var/lib/slurm/clients.lost
is_same_boot=/run/slurm-lost-jobs.booted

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

# Prints the session and the user's id of each client on this machine.
sessions_of_clients() {
  for process in $(pidof srun salloc); do
    echo "$(sed 's/.*) //' "/proc/$process/stat" | cut -d ' ' -f 4) $(awk '$1 == "Uid:" { print $2 }' "/proc/$process/status")"
  done 2> /dev/null
}

# record FILE LINES: it has to outlast a power cut.
record() {
  [ "$2" = "$(cat "$1" 2> /dev/null)" ] || { printf '%s' "$2" > "$1.new" && sync "$1.new" && mv "$1.new" "$1" && sync "${1%/*}"; }
}

# Slurm often takes the head for the origin of jobs from other nodes, so only a client that was seen here counts.
end_jobs_of_clients() {
  exec 9> /run/slurm-lost-jobs.lock
  flock 9
  if [ ! -e $is_same_boot ]; then
    record $lost "$(awk 1 $lost 2> /dev/null; cat $clients 2> /dev/null)" && touch $is_same_boot || return
  fi
  sessions=$(sessions_of_clients)
  jobs=
  if [ -n "$sessions" ] || [ -s $lost ]; then
    jobs=$(SLURM_TIME_FORMAT=%s timeout 20 squeue -h -a -t R,S -O JobID:20,SubmitTime:20,AllocSID:20,UserID:20,BatchFlag:3) || return 0
  fi
  record $clients "$(printf '%s\n' "$sessions" "$jobs" | awk 'NF == 2 { here[$0] } NF == 5 && $5 == 0 && ($3 " " $4) in here { print $1, $2 }')"

  [ -s $lost ] || return 0
  record $lost "$(echo "$jobs" | awk 'NF { print $1, $2 }' | grep -xFf $lost)"
  awk '{ print $1 }' $lost | while read -r job; do
    has_steps "$job" || { scancel "$job" && echo "job $job is cancelled, since its client has ended with the former boot"; }
  done
}

case ${1:-} in
node) end_jobs_of_node ;;
clients) end_jobs_of_clients ;;
*) echo "usage: slurm-lost-jobs node|clients" >&2; exit 2 ;;
esac
