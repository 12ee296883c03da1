#!/bin/bash
# Saves and restores all objects of Kubernetes, as a snapshot of etcd.
#   save > FILE       writes a backup
#   restore < FILE    on all control nodes; then stop and start the cluster
# The commands that end in `-folder`, and `identity`, are for the key `backup` of the cluster file.
set -euo pipefail
umask 077
cd /etc/kubernetes
address='' folder='' keep='' node='' is_replicated='' is_first='' members='' nodes=''
# shellcheck source=/dev/null
. ./settings
# shellcheck source=/dev/null
. ./backup-settings
export KUBECONFIG=/etc/kubernetes/admin.conf
tool=/usr/local/lib/kubernetes/backup-etcd backups=/var/backups/kubernetes warning=/run/muster/warnings/kubernetes-backup

# Next to the data, so that moves are atomic.
make_work_folder() {
  work=$(mktemp -d -p /var/lib/etcd)
  trap 'rm -rf "$work"' EXIT
}

save() {
  [ ! -t 1 ] || { echo "redirect the output to a file" >&2; exit 64; }
  make_work_folder
  timeout 10m $tool etcdctl snapshot save "$work/snapshot" > "$work/log" 2>&1 || { tail -n 3 "$work/log" >&2; exit 1; }
  cat "$work/snapshot"
}

daily() {
  install -d -m 700 $backups
  trap 'rm -f $backups/new' EXIT
  if ! "$0" save > $backups/new; then
    mkdir -p "${warning%/*}"
    printf '%s\n' "the last daily backup of etcd has failed" "\`journalctl --unit kubernetes-backup\` shows why" > $warning
    exit 1
  fi
  sync $backups/new
  mv $backups/new "$backups/$(date --utc +%FT%H%M%S).db"
  rm -f $warning
  printf '%s\n' $backups/20*.db | head -n "-$keep" | xargs -r rm
}

# The arguments are options for etcdutl.
replace_data() {
  local name=$node url=https://$address:2380 previous
  make_work_folder
  cat > "$work/snapshot"
  if ! $is_replicated; then
    [ -z "$folder" ] || name=default url=https://127.0.0.1:2380
    members=$name=$url
  fi
  # This checks the hash of the snapshot. With another token, members that were not restored cannot take part.
  if ! $tool etcdutl snapshot restore "$work/snapshot" "$@" --data-dir "$work/data" --name "$name" --initial-cluster "$members" \
    --initial-advertise-peer-urls "$url" --initial-cluster-token "$(sha256sum < "$work/snapshot" | cut -c-32)" > "$work/log" 2>&1; then
    echo "nothing was changed, since this is not a complete backup: $(tail -n 1 "$work/log")" >&2
    exit 1
  fi
  systemctl stop kubelet
  if $is_replicated; then
    systemctl stop kubernetes-member
  elif [ -n "$folder" ]; then
    systemctl stop kubernetes-etcd
  else
    crictl ps --quiet --name '^etcd$' | xargs -r crictl stop
  fi
  touch restored
  previous=/var/lib/etcd/previous-$(date +%s)
  [ ! -e /var/lib/etcd/member ] || mv /var/lib/etcd/member "$previous"
  mv "$work/data/member" /var/lib/etcd/
  sync -f /var/lib/etcd
  echo "Restored; the previous data is in $previous."
}

restore() {
  replace_data
  systemctl enable --quiet kubernetes-restored
  echo "Now run: muster stop && muster start"
}

save_folder() { save > "$MUSTER_BACKUP_FOLDER/etcd.db"; }

# Muster loads on one control node. Others would keep their newer objects, and outvote it.
load_folder() {
  if [ ! -e restored ] && [ "$($tool etcdctl member list | wc -l)" != 1 ]; then
    echo "nothing was changed, since several control nodes run; give this restore up with \`muster up --allow-destroy $node\`," \
      "and follow \"Backup and restore\" in the guide to Kubernetes" >&2
    exit 1
  fi
  members=$node=https://$address:2380 is_first=true nodes="$nodes $node"
  # With a much higher revision, all programs read their objects again, so that the workers need no restart.
  if [[ $($tool etcdutl snapshot restore --help) == *--bump-revision* ]]; then
    replace_data --bump-revision 1000000000 --mark-compacted < "$MUSTER_BACKUP_FOLDER/etcd.db"
  else
    replace_data < "$MUSTER_BACKUP_FOLDER/etcd.db"
    mkdir -p "${warning%/*}"
    printf '%s\n' "with this version of etcd, nodes may remember objects from before the restore" \
      "run \`muster stop && muster start\`" > "${warning%/*}/kubernetes-restore"
  fi
  # The API server has a cache, and the controllers have plans for the replaced objects.
  ctr --namespace k8s.io containers list --quiet 'labels."io.kubernetes.container.name"~="^kube-(apiserver|controller-manager|scheduler)$"' |
    while read -r container; do ctr --namespace k8s.io tasks kill --signal SIGKILL "$container" 2>/dev/null || true; done
  if $is_replicated; then
    systemctl start kubernetes-member
  elif [ -n "$folder" ]; then
    systemctl start kubernetes-etcd
  fi
  systemctl start kubelet
  adapt
}

# This checks the hash of the snapshot, and opens its database.
verify_folder() {
  $tool etcdutl snapshot restore "$MUSTER_BACKUP_FOLDER/etcd.db" --data-dir "$MUSTER_SCRATCH/data"
}

# At the next boot. The backup may come from a cluster with other nodes and keys.
adapt() {
  local name
  until kubectl get "node/$node" >/dev/null 2>&1; do sleep 2; done
  sed "s/INSTALLED_VERSION/$(kubeadm version --output short)/" init.yaml > /run/kubeadm.yaml
  kubeadm init phase mark-control-plane --config /run/kubeadm.yaml
  if $is_first; then
    ! $is_replicated || kubernetes-member share-keys
    kubectl --namespace kube-system delete secret --field-selector type=bootstrap.kubernetes.io/token
    kubeadm init phase bootstrap-token --config /run/kubeadm.yaml --skip-token-print
    kubeadm init phase upload-config kubeadm --config /run/kubeadm.yaml
    kubeadm init phase addon kube-proxy --config /run/kubeadm.yaml
    for name in $(kubectl get nodes --output name); do
      [[ " $nodes " == *" ${name#node/} "* ]] || kubectl delete "$name"
    done
    kubectl --namespace kube-system delete pods --wait=false --selector 'k8s-app in (kube-proxy, kube-dns)'
  fi
  rm restored
}

case ${1-} in
  save | daily | restore | adapt) "$1" ;;
  save-folder | load-folder | verify-folder) "${1/-/_}" ;;
  identity) kubectl --request-timeout=30s get namespace kube-system --output 'jsonpath={.metadata.uid}{"\n"}' ;;
  *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
