#!/bin/sh
# Muster's controller runs this for groups with `scale: { by: slurm }`.
# slurm-power list:         prints each node with `off`, `starting`, `busy`, `held` or `idle SECONDS`.
# slurm-power failed NODES: requeues their jobs, and gives them no others for a minute; each further failure doubles that, up to an hour.
# slurm-power off NODES:    tells Slurm that they do not run, and may be requested again.
set -eu
failure='its start has failed'
# For each node that has failed since its last job, a file with the length of its pause and the end, in seconds.
pauses=/var/lib/slurm/pauses

list() {
  # Slurm's controller starts with the first compute node of fixed groups.
  systemctl is-active --quiet slurmctld || return 0
  shown=$(SLURM_TIME_FORMAT=%s scontrol --all show nodes)
  # Slurm calls a node idle whose jobs are suspended.
  suspended=$(squeue -h -a -t S -o %N)
  [ -z "$suspended" ] || suspended=$(scontrol show hostnames "$(echo "$suspended" | paste -sd ,)" | xargs)
  echo "$shown" | awk -v now="$(date +%s)" -v failure="$failure" -v pauses=$pauses -v suspended=" $suspended " '
    function state_of() {
      # Reasons outlast their states.
      if (state !~ /DRAIN|FAIL|^DOWN/) reason = ""
      if (reason == "it does not run") return state ~ /POWER(ING)?_DOWN/ ? "off" : "idle " now
      # The removal of the node replaces the reason.
      if (reason != "" && now < pause[2] + 0) return "held"
      if (reason == failure) return "idle " now
      if (reason ~ /^ResumeTimeout/) return "idle " now
      if (state ~ /DRAIN|FAIL/ && reason !~ /^(leaves the cluster|health check: )/) return "held"
      if (state ~ /MAINT|RESERVED|REBOOT/ && state !~ /POWER/) return "held"
      if (state ~ /^DOWN/ && reason !~ /^(Not responding|leaves the cluster|health check: )/) return "held"
      if (state ~ /POWERING_UP/ && state !~ /DRAIN/) return "starting"
      if (state ~ /^(ALLOCATED|MIXED)/) return state ~ /POWERED_DOWN/ ? "starting" : "busy"
      if (index(suspended, " " name " ")) return "busy"
      if (reason == "leaves the cluster") return "idle " now
      if (state ~ /COMPLETING/) return "busy"
      if (state ~ /POWER(ED|ING)?_DOWN/ && state !~ /DRAIN/) return "off"
      return "idle " (used > 0 && used < now ? now - used : used > 0 ? 0 : now)
    }
    function finish(    file, line, result) {
      if (name == "") return
      file = pauses "/" name
      getline line < file
      close(file)
      split(line, pause)
      result = state_of()
      if (result == "busy" && line != "" && state !~ /POWER/) system("rm -f " file)
      print name, result
      name = reason = ""; used = 0
    }
    /^NodeName=/ { finish(); name = substr($1, 10) }
    /^ *State=/ { state = substr($1, 7) }
    /^ *LastBusyTime=/ { used = substr($1, 14) + 0 }
    /^ *Reason=/ { reason = $0; sub(/^ *Reason=/, "", reason); sub(/ \[[^[]*\]$/, "", reason) }
    END { finish() }'
}

failed() {
  mkdir -p $pauses
  for node in $(scontrol show hostnames "$1"); do
    last=$(cut -d ' ' -f 1 "$pauses/$node" 2> /dev/null) || last=
    pause=$((${last:-30} < 1800 ? ${last:-30} * 2 : 3600))
    echo "$pause $(($(date +%s) + pause))" > "$pauses/$node"
  done
  scontrol update nodename="$1" state=down reason="$failure"
}

case ${1:-} in
list) list ;;
failed) failed "$2" ;;
off) scontrol update nodename="$2" state=power_down_force reason="it does not run" ;;
*) echo "usage: slurm-power list | failed NODES | off NODES" >&2; exit 2 ;;
esac
