#!/bin/sh
# Runs the script of the cluster file that has the same name. A node may lose it before Slurm stops asking for it,
# and Slurm drains a node whose prolog is missing.
name=${0##*/}
script=/etc/slurm/$name

# Its failure must not drain the node until somebody resumes it. slurm-health drains it while the folder is unusable.
job_tmp() { [ ! -e /usr/local/sbin/slurm-job-tmp ] || /usr/local/sbin/slurm-job-tmp "$name" || true; }

case $name in
prolog | task_prolog) job_tmp ;;
epilog)
  # The script may still need the job's files.
  trap job_tmp EXIT
  [ ! -e "$script" ] || "$script" "$@"
  exit
  ;;
esac
[ ! -e "$script" ] || exec "$script" "$@"
