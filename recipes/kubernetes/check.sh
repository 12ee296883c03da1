#!/bin/sh
# Refuses what an existing cluster cannot follow, and names the releases and backups that a change deletes.
[ "$MUSTER_REASON" = change ] || exit 0

programs() { grep -E '^(repository|folder)=' "$1/files/etc/kubernetes/settings"; }
is_replicated() { if [ -e "$1/files/etc/kubernetes/member/settings" ]; then echo yes; fi; }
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

[ -d /var/lib/etcd/member ] || exit 0
if [ "$(is_replicated "$MUSTER_OLD")" != "$(is_replicated "$MUSTER_NEW")" ]; then
  echo "refuse: \`replicated\` cannot change; create another cluster, and restore a backup there"
fi
if [ "$(programs "$MUSTER_OLD")" != "$(programs "$MUSTER_NEW")" ]; then
  echo "interrupts_work: only new machines get the other version of Kubernetes; upgrade the existing ones with kubeadm first"
fi

backups() { sed -n 's/^keep=//p' "$1/files/etc/kubernetes/backup-settings" 2>/dev/null; }
if old=$(backups "$MUSTER_OLD") && new=$(backups "$MUSTER_NEW") && [ "$new" -gt 0 ] && [ "$new" -lt "$old" ]; then
  echo "loses_data: the next backup deletes all but the newest $new"
fi
