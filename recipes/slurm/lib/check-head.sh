#!/bin/sh
# Names the jobs of removed partitions, which slurmctld ends at its next start. Also a revert may remove a partition.
set -eu
old=$MUSTER_OLD/files/etc/slurm/slurm.conf
new=$MUSTER_NEW/files/etc/slurm/slurm.conf
[ -e "$old" ] && [ -e "$new" ] || exit 0

partitions() {
  sed -n 's/^PartitionName=\([^ ]*\).*/\1/p' "$1"
}

for partition in $(partitions "$old"); do
  if partitions "$new" | grep -qxF "$partition"; then continue; fi

  if systemctl is-active --quiet slurmctld; then
    jobs=$(squeue --noheader --all --format=%P)
    if count=$(echo "$jobs" | grep -cxF "$partition"); then
      echo "interrupts_work: ends the jobs of the partition $partition, which has $count"
    fi
  elif [ "$MUSTER_REASON" != revert ]; then
    # An edit that keeps slurmctld from starting has to be reverted, and its new partitions have taken no job.
    echo "interrupts_work: ends any jobs of the partition $partition; slurmctld does not run, and cannot count them"
  fi
done
