#!/bin/sh
# Muster's controller runs this for groups with `scale: { by: slurm }`.
# slurm-power list:         prints each node with `off`, `starting`, `busy`, `held` or `idle SECONDS`.
# slurm-power failed NODES: requeues their jobs, and gives them no others for a minute.
# slurm-power off NODES:    tells Slurm that they do not run, and may be requested again.
set -eu
failure='its start has failed'

list() {
  # Slurm's controller starts with the first compute node of fixed groups.
  systemctl is-active --quiet slurmctld || return 0
  shown=$(SLURM_TIME_FORMAT=%s scontrol --all show nodes)
  echo "$shown" | awk -v now="$(date +%s)" -v failure="$failure" '
    function state_of() {
      # Reasons outlast their states.
      if (state !~ /DRAIN|FAIL|^DOWN/) reason = ""
      if (reason == "it does not run") return state ~ /POWER(ING)?_DOWN/ ? "off" : "idle " now
      if (reason == failure) return now - since < 60 ? "held" : "idle " now
      if (reason ~ /^ResumeTimeout/) return "idle " now
      if (state ~ /DRAIN|FAIL/ && reason !~ /^(leaves the cluster|health check: )/) return "held"
      if (state ~ /MAINT|RESERVED|REBOOT/ && state !~ /POWER/) return "held"
      if (state ~ /^DOWN/ && reason !~ /^(Not responding|leaves the cluster|health check: )/) return "held"
      if (state ~ /POWERING_UP/ && state !~ /DRAIN/) return "starting"
      if (state ~ /^(ALLOCATED|MIXED)/) return state ~ /POWERED_DOWN/ ? "starting" : "busy"
      if (reason == "leaves the cluster") return "idle " now
      if (state ~ /COMPLETING/) return "busy"
      if (state ~ /POWER(ED|ING)?_DOWN/ && state !~ /DRAIN/) return "off"
      return "idle " (used > 0 && used < now ? now - used : used > 0 ? 0 : now)
    }
    function finish() { if (name != "") print name, state_of(); name = reason = ""; used = since = 0 }
    /^NodeName=/ { finish(); name = substr($1, 10) }
    /^ *State=/ { state = substr($1, 7) }
    /^ *LastBusyTime=/ { used = substr($1, 14) + 0 }
    /^ *Reason=/ {
      reason = $0; sub(/^ *Reason=/, "", reason); sub(/ \[[^[]*\]$/, "", reason)
      since = $NF; sub(/.*@/, "", since); since += 0
    }
    END { finish() }'
}

case ${1:-} in
list) list ;;
failed) scontrol update nodename="$2" state=down reason="$failure" ;;
off) scontrol update nodename="$2" state=power_down_force reason="it does not run" ;;
*) echo "usage: slurm-power list | failed NODES | off NODES" >&2; exit 2 ;;
esac
