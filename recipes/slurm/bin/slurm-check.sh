#!/bin/sh
# slurm-check NAME…: whether daemons run, the controller answers, it counts on this node; the last line says what not.
{# The files of a removed setting stay on the nodes. This file is always written, so they learn from it whether they still apply. #}
{% for setting in ["production", "shared", "ldap"] if vars[setting] %}
# In use: {{ setting }}
{% endfor %}
set -u
for name; do
  case $name in
  controller)
    said=$(scontrol ping 2>&1) || { echo "$said" | head -n 1; exit 1; }
    ;;
  registered)
    node=$(sed -n 's/.* -N \([^ "]*\).*/\1/p' /etc/default/slurmd)
    state=$(sinfo -h -N -n "${node:-$(hostname)}" -o '%T %E' | head -n 1)
    case $state in
    idle\ * | mixed\ * | allocated\ * | completing\ * | planned\ * | reserved\ * | maint\ *) ;;
    # By slurm-drain, on request. Whatever else drains it is wrong with it.
    drain*leaves\ the\ cluster) ;;
    *) echo "the controller holds this node for: ${state:-not one of its nodes}"; exit 1 ;;
    esac
    ;;
  *)
    systemctl is-active --quiet "$name" && continue
    reason=$(journalctl -u "$name" -n 50 -o cat --no-pager | grep -E 'fatal|error' | tail -n 1)
    echo "$name does not run: ${reason:-$(systemctl is-active "$name")}"
    exit 1
    ;;
  esac
done
