#!/bin/bash
# Manages this node as one of several control nodes.
#   start          founds or joins etcd, and starts the control plane
#   remove NAME    takes a control node out of etcd, unless that would cost the quorum
#   recover        continues with this node alone, after the loss of most others
#   share-keys     stores the keys that all control nodes need in etcd
set -euo pipefail
cd /etc/kubernetes
address='' folder='' node='' machine='' others=''
# shellcheck source=/dev/null
. ./settings
# shellcheck source=/dev/null
. member/settings
export KUBECONFIG=/etc/kubernetes/admin.conf
marker=/var/lib/muster/data/kubernetes/objects unit=kubernetes-member url=https://$address:2380

etcdctl() { /usr/local/lib/kubernetes/member-etcd etcdctl "$@"; }

# Asks the other members. Their list is read each time, since it may grow meanwhile.
remote() {
  others=$(sed -n 's/^others=//p' member/settings | tr -d "'")
  [ -n "$others" ] || { echo "there is no other control node" >&2; return 1; }
  ETCDCTL_ENDPOINTS=$(for other in $others; do echo "https://$other:2379"; done | paste -sd ,) etcdctl "$@"
}

# etcd refuses changes of its members for some seconds after the previous one.
retry() {
  local deadline=$((SECONDS + 240)) output
  until output=$("$@" 2>&1); do
    ((SECONDS < deadline)) || { echo "$1 has failed: ${output##*$'\n'}" >&2; return 1; }
    sleep 1
  done
}

set_data_aside() {
  systemctl stop $unit
  [ ! -e /var/lib/etcd/member ] || mv /var/lib/etcd/member "/var/lib/etcd/previous-$(date +%s)"
}

start_etcd() {
  systemctl enable --quiet --now $unit
}

# Replaces earlier members with this name or address. A learner does not count for the quorum until it has the data.
add_learner() {
  local list ids id
  list=$(remote member list) || return
  ids=$(awk -F ', ' -v name="$node" -v url="$url" '$3 == name || $4 == url { print $1 }' <<<"$list")
  for id in $ids; do
    remote member remove "$id" || return
  done
  list=$(remote member add "$node" --learner --peer-urls "$url") || return
  grep '^ETCD_INITIAL_CLUSTER=' <<<"$list" > member/first-start.env
}

promote() {
  local list id
  list=$(remote member list) || return
  id=$(awk -F ', ' -v url="$url" '$4 == url && $6 == "true" { print $1 }' <<<"$list")
  [ -z "$id" ] || remote member promote "$id"
}

join_etcd() {
  if [ ! -e /var/lib/etcd/member/wal ]; then
    set_data_aside
    retry add_learner
  fi
  start_etcd
  retry promote
}

found_etcd() {
  printf '%s\n' "ETCD_INITIAL_CLUSTER=$node=$url" ETCD_INITIAL_CLUSTER_STATE=new "ETCD_INITIAL_CLUSTER_TOKEN=$machine" \
    > member/first-start.env
  start_etcd
}

share_keys() {
  tar -C pki -c ca.crt ca.key sa.key sa.pub front-proxy-ca.crt front-proxy-ca.key | base64 -w 0 | etcdctl put /muster/pki
}

fetch_keys() {
  mkdir -p pki
  etcdctl get /muster/pki --print-value-only | base64 -d | tar -C pki -x
}

# $1: the phases to leave out.
run_kubeadm() {
  local skipped=$1
  # The checks would refuse what an interrupted attempt has left.
  [ ! -e manifests/kube-apiserver.yaml ] || skipped=$skipped,preflight
  (umask 077; sed "s/INSTALLED_VERSION/$(kubeadm version --output short)/" init.yaml > /run/kubeadm.yaml)
  kubeadm init --config /run/kubeadm.yaml --skip-token-print --skip-phases "$skipped" \
    --ignore-preflight-errors "$(cat ignored-checks),ExternalEtcdVersion"
  install -d -m 700 /root/.kube
  [ -e /root/.kube/config ] || ln -sf $KUBECONFIG /root/.kube/config
}

set_up() {
  if [ "$(cat member/machine 2>/dev/null)" != "$machine" ]; then
    [ ! -e pki/ca.crt ] || kubeadm reset --force --skip-phases remove-etcd-member
    set_data_aside
    rm -f member/complete
    echo "$machine" > member/machine
    # Keeps the script for a single control node from deleting the data.
    touch founded
  fi
  [ ! -e member/complete ] || return 0
  /usr/local/lib/kubernetes/member-etcd etcd --version >/dev/null
  if [ -e $marker.found ]; then
    found_etcd
    retry etcdctl endpoint health
    run_kubeadm show-join-command
    [ -z "$folder" ] ||
      kubectl --namespace kube-system create configmap coredns --from-file Corefile --dry-run=client --output yaml | kubectl replace -f -
    retry share_keys
  else
    join_etcd
    retry fetch_keys
    run_kubeadm show-join-command,upload-config,bootstrap-token,addon
    # Otherwise all name servers stay on the first node.
    retry kubectl --namespace kube-system patch deployment coredns --patch '
      spec: { template: { spec: { affinity: { podAntiAffinity: { requiredDuringSchedulingIgnoredDuringExecution: [
        { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { k8s-app: kube-dns } } } ] } } } } }'
  fi
  rm -f member/first-start.env
  touch member/complete
  sync -f member/complete
}

start() {
  local list
  systemctl daemon-reload
  if [ -e $marker.found ] || [ -e $marker.join ]; then
    set_up
  elif [ ! -e member/complete ]; then
    echo "this cluster was created without \`replicated\`; remove that variable, or restore a backup in a new cluster" >&2
    exit 1
  # Its removal was begun and not finished, or it has lost its data. Only a quorum can add it again.
  elif list=$(remote member list 2>/dev/null) && remote get /muster/pki --keys-only >/dev/null 2>&1; then
    grep -qF "$url" <<<"$list" || set_data_aside
    join_etcd
    rm -f member/first-start.env
  fi
  systemctl start $unit kubelet
}

remove() {
  local list id
  # This node may be the one that leaves, or the only one that is left.
  ETCDCTL_ENDPOINTS=$(for other in $address $others; do echo "https://$other:2379"; done | paste -sd ,)
  export ETCDCTL_ENDPOINTS
  list=$(etcdctl member list) || return
  id=$(awk -F ', ' -v name="$1" '$3 == name { print $1 }' <<<"$list")
  [ -z "$id" ] || [ "$(wc -l <<<"$list")" = 1 ] || etcdctl member remove "$id"
}

recover() {
  if etcdctl endpoint health >/dev/null 2>&1; then
    echo "etcd has its quorum, so nothing was changed" >&2
    exit 1
  fi
  trap 'rm -f member/first-start.env' EXIT
  echo ETCD_FORCE_NEW_CLUSTER=true > member/first-start.env
  systemctl restart $unit
  retry etcdctl endpoint health
  echo "$node is the only member of etcd now; replace the other control nodes"
}

case ${1-} in
  start) start ;;
  remove) retry remove "$2" ;;
  recover) recover ;;
  share-keys) retry share_keys ;;
  *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
