#!/bin/sh
# slurm-check NAME…: whether daemons run, the controller answers, it counts on this node; the last line says what not.
set -u
node='' node_flags='' held_by='' reason='' limits_before_restore=''
# shellcheck source=/dev/null
. /etc/slurm/settings
# shellcheck source=/dev/null
. /usr/local/lib/slurm/read.sh

for name; do
  case $name in slurmctld | slurmd | controller | registered) awaits_jobs && continue ;; esac
  case $name in
  controller)
    said=$(scontrol ping 2>&1) || { echo "$said" | head -n 1; exit 1; }
    ;;
  registered)
    read_node "$node" || { echo "the controller does not answer, or has no node $node"; exit 1; }
    is_usable "$node_flags" "$held_by" && continue
    case $held_by:$node_flags in
    *INVALID_REG* | *NOT_RESPONDING*) ;;
    slurm:*DRAIN*) echo "remedy: remove the cause, and run \`muster node resume {{ node.name }}\`" ;;
    esac
    echo "Slurm has this node as $node_flags${reason:+: $reason}"
    exit 1
    ;;
  *)
    systemctl is-active --quiet "$name" && continue
    reason=$(journalctl -u "$name" -n 50 -o cat --no-pager | grep -E 'fatal|error' | tail -n 1)
    echo "$name does not run: ${reason:-$(systemctl is-active "$name")}"
    exit 1
    ;;
  esac
done

if [ -e "$limits_before_restore" ]; then
  echo "remedy: repeat the restore, or give it up and hold the jobs that Slurm has now with \`muster exec {{ node.name }} -- slurm-state finish-restore\`"
  echo "Slurm accepts no jobs, since their restore has not ended"
  exit 1
fi

# Until a node has the library, its settings of sshd and SSSD admit users only if they find their line here.
# {{ "In use: ldap" if surveyed("lacks_library") and vars.ldap }}
# {{ "In use: shared" if surveyed("lacks_library") and let.lists_homes }}
