#!/bin/sh
# Runs etcd, etcdctl or etcdutl with the certificates of this node. Without `folder`, they come from the image that kubeadm names.
set -eu
folder=$(sed -n 's/^folder=//p' /etc/kubernetes/settings)
program=$1
shift

if [ -z "$folder" ]; then
  folder=/var/lib/kubernetes-etcd-programs
  if [ ! -d $folder ]; then
    image=$(kubeadm config images list --kubernetes-version "$(kubeadm version --output short)" | grep /etcd:)
    root=$(mktemp -d)
    ctr --namespace k8s.io images pull --hosts-dir /etc/docker/certs.d "$image" >/dev/null
    ctr --namespace k8s.io images mount "$image" "$root" >/dev/null
    mkdir -p $folder.new
    for name in etcd etcdctl etcdutl; do
      [ ! -e "$root/usr/local/bin/$name" ] || cp "$root/usr/local/bin/$name" $folder.new/
    done
    ctr --namespace k8s.io images unmount --rm "$root" >/dev/null
    rmdir "$root"
    sync -f $folder.new
    mv -T $folder.new $folder
  fi
fi
# Older versions restore snapshots with etcdctl.
[ "$program" != etcdutl ] || [ -x "$folder/etcdutl" ] || program=etcdctl

if [ "$program" = etcdctl ]; then
  tls=/etc/kubernetes/pki/etcd name=healthcheck-client
  [ ! -e /etc/kubernetes/etcd/node.key ] || tls=/etc/kubernetes/etcd name=node
  [ ! -e /etc/kubernetes/member/machine ] || tls=/etc/kubernetes/member name=node
  export ETCDCTL_CACERT=$tls/ca.crt ETCDCTL_CERT=$tls/$name.crt ETCDCTL_KEY=$tls/$name.key
  export ETCDCTL_ENDPOINTS="${ETCDCTL_ENDPOINTS:-https://127.0.0.1:2379}"
fi
exec "$folder/$program" "$@"
