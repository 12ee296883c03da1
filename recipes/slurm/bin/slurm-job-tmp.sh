#!/bin/sh
# Gives each job a temporary folder in `job_tmp`. A link in $records names it, so that it is also found after the setting has changed.
# slurm-job-tmp prolog:      creates it.
# slurm-job-tmp task_prolog: prints the lines that set TMPDIR, and show the folder to containers.
# slurm-job-tmp epilog:      deletes it.
# slurm-job-tmp sweep:       deletes those of jobs that have ended without an epilog.
set -u
PATH=/usr/sbin:/usr/bin:/sbin:/bin
node='' job_tmp=''
# shellcheck source=/dev/null
. /etc/slurm/settings
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh
records=/var/lib/slurm-job-tmp

# delete JOB
delete() {
  folder=$(readlink "$records/$1") || return 0
  rm -rf --one-file-system -- "$folder" && rm -f "$records/$1"
}

create() {
  [ -n "$job_tmp" ] || return 0
  delete "$SLURM_JOB_ID"
  # The name is the same on all nodes of the job, unless somebody has taken it.
  folder=$job_tmp/slurm-job.$SLURM_JOB_ID
  mkdir -m 700 "$folder" 2> /dev/null || folder=$(mktemp -d "$folder.XXXXXX") || return
  install -d -m 755 $records
  ln -sfT "$folder" "$records/$SLURM_JOB_ID" && chown -h "$SLURM_JOB_UID:${SLURM_JOB_GID:-}" "$folder"
}

print_variable() {
  folder=$(readlink "$records/$SLURM_JOB_ID") || return 0
  # A folder that the user has chosen stays. That of another job is inherited through `sbatch`.
  case ${TMPDIR:-/tmp} in
  "$folder"/*) ;;
  /tmp | /tmp/ | /tmp/user/* | */slurm-job.[0-9]*) echo "export TMPDIR=$folder" ;;
  esac
  # Apptainer's containers get /tmp and /var/tmp by themselves.
  case $folder in /tmp/* | /var/tmp/*) return ;; esac
  case ,${APPTAINER_BINDPATH:-}, in
  *",${folder%/*},"*) ;;
  *) echo "export APPTAINER_BINDPATH=${folder%/*}${APPTAINER_BINDPATH:+,$APPTAINER_BINDPATH}" ;;
  esac
}

sweep() {
  # The folders are listed first, since a job is in the queue before it has one.
  recorded=$(ls $records 2> /dev/null)
  [ -n "$recorded" ] || return 0
  queued=$(timeout 20 squeue -h -a -w "$node" -o %A) || return 0
  for job in $(echo "$recorded" | grep -vxF "$(printf '%s\n' "$queued" "$(jobs_on_this_node)")"); do
    # A requeued job may have returned meanwhile.
    [ -z "$(find "$records/$job" -maxdepth 0 -newermt '30 seconds ago')" ] || continue
    delete "$job"
  done
}

case ${1:-} in
prolog) create ;;
task_prolog) print_variable ;;
epilog) delete "$SLURM_JOB_ID" ;;
sweep) sweep ;;
*) echo "usage: slurm-job-tmp prolog|task_prolog|epilog|sweep" >&2; exit 2 ;;
esac
