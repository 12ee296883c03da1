#!/bin/sh
# Refuses what an existing cluster cannot follow, and names the releases and backups that a change deletes.
[ "$MUSTER_REASON" = change ] || exit 0

old() { cat "$MUSTER_OLD/vars/$1"; }
new() { cat "$MUSTER_NEW/vars/$1"; }
# releases SIDE: lines of `install` or `uninstall`, a name, and its namespace.
releases() { grep -sE '^(un)?install ' "$1/files/etc/kubernetes/charts" | cut -d ' ' -f 1-3; }

releases "$MUSTER_OLD" | grep ^install | while read -r _ name namespace; do
  case $(releases "$MUSTER_NEW" | grep "^[a-z]* $name ") in
    "install $name $namespace") ;;
    "uninstall $name $namespace") echo "interrupts_work: uninstalls the release $name, with the data that its chart does not keep" ;;
    '') echo "warning: the release $name stays installed; \`state: absent\` would uninstall it" ;;
    *) echo "refuse: the release $name would stay in the namespace $namespace; first give it \`state: absent\` there" ;;
  esac
done

[ -d "$MUSTER_OLD/vars" ] && [ -d /var/lib/etcd/member ] || exit 0
if [ "$(old replicated)" != "$(new replicated)" ]; then
  echo "refuse: \`replicated\` cannot change; create another cluster, and restore a backup there"
fi
if [ "$(old repository) $(old folder)" != "$(new repository) $(new folder)" ]; then
  echo "interrupts_work: only new machines get the other version of Kubernetes; upgrade the existing ones with kubeadm first"
fi
if [ "$(new backups)" -gt 0 ] && [ "$(new backups)" -lt "$(old backups)" ]; then
  echo "loses_data: the next backup deletes all but the newest $(new backups)"
fi
