#!/bin/sh
# slurm-health: drains this node while it cannot run jobs, and resumes it afterwards. What others have drained is left alone.
set -u
node='' elastic='' production='' node_check='' job_tmp='' gpus='' cpus=0 memory_gb=0 node_flags='' held_by='' reason=''
# shellcheck source=/dev/null
. /etc/slurm/settings
# shellcheck source=/dev/null
. /etc/slurm/hardware
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh
warnings=/run/muster/warnings
driver=/run/slurm-driver.checked

# warn NAME [CAUSE REMEDY]: for `muster status`.
warn() {
  mkdir -p $warnings
  if [ $# = 1 ]; then rm -f "$warnings/$1"; else printf '%s\n' "$2" "$3" > "$warnings/$1"; fi
}

# A working driver is asked once a minute, since that wakes the GPUs.
driver_fault() {
  expected=$(echo "$gpus" | grep -o /dev/nvidia | wc -l)
  [ "$expected" -gt 0 ] && command -v nvidia-smi > /dev/null || return 0
  [ -z "$(find $driver -mmin -1 2> /dev/null)" ] || return 0
  if ! said=$(timeout -k 5 60 nvidia-smi -L 2>&1); then
    echo "the driver of the GPUs fails: $(echo "$said" | grep -v '^GPU ' | head -n 1)"
  elif [ "$(echo "$said" | grep -c '^GPU ')" -lt "$expected" ]; then
    echo "the driver lists fewer than $expected GPUs"
  else
    touch $driver
  fi
}

# Jobs start in the spool of slurmd, and write temporary files. Blocks that are reserved for root do not count as free.
disk_fault() {
  spool=$(cat /run/slurm/conf/slurm.conf /etc/slurm/slurm.conf 2> /dev/null | setting SlurmdSpoolDir)
  [ -d "$spool" ] || spool=
  for folder in $spool $job_tmp /tmp; do
    if [ ! -d "$folder" ] || [ ! -w "$folder" ]; then
      echo "$folder is missing or read-only"
      continue
    fi
    timeout -s KILL 5 stat --file-system --format='%S %a %b %d %c' "$folder" | awk -v folder="$folder" '
      $1 * $2 < 100 * 1048576 && $2 < $3 / 20 { print "the disk of", folder, "is full"; next }
      $4 < 1000 && $4 < $5 / 20 { print "the disk of", folder, "is full: it has no inodes left" }'
  done
}

# Prints why the node cannot run jobs, if so.
fault() {
  disk_fault
  driver_fault
  for gpu in $gpus; do [ -e "$gpu" ] || echo "the GPU $gpu is missing"; done
  [ "$(getconf _NPROCESSORS_ONLN)" -ge "$cpus" ] || echo "it has fewer than $cpus processors"
  awk -v had="$memory_gb" '$1 == "MemTotal:" && int($2 / 1048576) + 1 < int(had * 0.97) { print "it has less than", had, "GiB of memory" }' /proc/meminfo
  if [ -s /run/slurm-shares/local_homes ]; then echo "it has local homes for $(xargs < /run/slurm-shares/local_homes)"; fi

  [ "$production" = yes ] || return 0
  if systemctl is-enabled --quiet slurm-shares 2> /dev/null && ! said=$(slurm-shares check 2>&1); then
    echo "$said"
  elif [ -n "$node_check" ] && ! said=$(timeout -k 5 60 "$node_check" 2>&1); then
    echo "${said:-$node_check has failed}"
  fi
}

if [ "$production$gpus" = yes ] && grep -qs '^pci:v000010DE.*bc03' /sys/bus/pci/devices/*/modalias && [ -e /dev/mem ]; then
  warn slurm-driver "it has a GPU of NVIDIA that Slurm does not know" "install the driver, reboot the node, and run \`muster up\`"
else
  warn slurm-driver
fi

found=$(fault | tail -n 1 | tr -d '"' | cut -c 1-200)
read_node "$node" || exit 0
case $held_by:$node_flags:$reason in
*":health check: $found") ;;
# Slurm would put a node that is only down back into service when it registers.
hand:*) case $node_flags in *DRAIN* | *FAIL* | *REBOOT*) ;; *) scontrol update nodename="$node" state=drain reason="$reason" ;; esac ;;
*INVALID_REG*) ;;
# The controller learns of new GPUs before slurmd does, and keeps the node drained when they agree again.
nobody:* | health:* | slurm:*:gres/* | slurm:*:Low\ * | slurm:*:SlurmdSpoolDir*)
  if [ -n "$found" ]; then
    scontrol update nodename="$node" state=drain reason="health check: $found"
  elif [ -n "$reason" ]; then
    scontrol update nodename="$node" state=undrain
  fi
  ;;
esac

if [ -e /var/lib/slurm/when-idle/action ]; then
  warn slurm-drain "its $(cat /var/lib/slurm/when-idle/action) waits for the end of its jobs" "\`muster node resume\` cancels that"
elif [ "$held_by" = hand ]; then
  warn slurm-drain "it was drained in Slurm: $reason" "\`scontrol update nodename=$node state=resume\` ends that"
else
  warn slurm-drain
fi

# Slurm has asked for this node, or has given it up, although it runs.
case $elastic$node_flags in
yes*POWERING_UP* | yes*POWERED_DOWN*) if systemctl is-active --quiet slurmd; then systemctl try-restart slurmd; fi ;;
esac
