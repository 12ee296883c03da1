#!/bin/bash
# Saves and restores all objects of Kubernetes, as a snapshot of etcd.
#   save > FILE       writes a backup
#   restore < FILE    on all control nodes; then stop and start the cluster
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

restore() {
  local name=$node url=https://$address:2380 previous
  make_work_folder
  cat > "$work/snapshot"
  if ! $is_replicated; then
    [ -z "$folder" ] || name=default url=https://127.0.0.1:2380
    members=$name=$url
  fi
  # This checks the hash of the snapshot. With another token, members that were not restored cannot take part.
  if ! $tool etcdutl snapshot restore "$work/snapshot" --data-dir "$work/data" --name "$name" --initial-cluster "$members" \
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
  echo "Restored; the previous data is in $previous. Now run: muster stop && muster start"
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
  *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
