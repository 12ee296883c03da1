#!/bin/sh
# Runs at each job's start in clusters with elastic nodes. Slurm launches a job at once if its nodes are up when this ends, and
# otherwise looks for them only every 30 seconds. It ends early when slurm-start sets the partitions down.
PATH=/usr/bin:/bin
end=$(($(date +%s) + 30))
while sinfo -h -a -n "$SLURM_JOB_NODELIST" -t powering_up,powered_down -o %a | grep -qx up && [ "$(date +%s)" -lt $end ]; do
  sleep 0.5
done
if grep -qx prolog_slurmctld=yes /etc/slurm/settings; then exec /usr/local/lib/slurm/prolog_slurmctld; fi
