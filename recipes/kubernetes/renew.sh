#!/bin/sh
# Renews the certificates of this control node, which last a year, and restarts the programs that use them.
#
#   kubernetes-renew        does so if one of them ends within 120 days
#   kubernetes-renew now    does so in any case
set -eu
cd /etc/kubernetes
[ -e founded ] && [ -e pki/apiserver.crt ] || exit 0
# It stays until the restarts have succeeded, so that the next run completes them.
pending=renewal.pending
warning=/run/muster/warnings/kubernetes-certificates

lasts() { openssl x509 -noout -checkend $((120 * 24 * 3600)) >/dev/null; }

# kubeadm may have renewed only some of them, in an upgrade or by hand.
is_due() {
  for file in pki/apiserver*.crt pki/front-proxy-client.crt pki/etcd/server.crt pki/etcd/peer.crt; do
    [ ! -e "$file" ] || lasts <"$file" || return 0
  done
  for file in admin.conf controller-manager.conf scheduler.conf; do
    sed -n 's/^ *client-certificate-data: //p' $file | base64 -d | lasts || return 0
  done
  return 1
}

running() { # PROGRAM
  ids=$(ctr --namespace k8s.io containers list --quiet "labels.\"io.kubernetes.pod.name\"==$1-$node,labels.\"io.cri-containerd.kind\"==container")
  ctr --namespace k8s.io tasks list | awk '$3 == "RUNNING" { print $1 }' | grep -Fx -e "$ids"
}

# kubelet starts another container in place of one that has ended.
restart() { # PROGRAM SIGNAL
  former=$(running "$1") || return 0
  ctr --namespace k8s.io tasks kill --signal "$2" "$former"
  end=$(($(date +%s) + 300))
  until running "$1" | grep -qvFx "$former"; do
    [ "$(date +%s)" -lt $end ] || { echo "$1 has not started again" >&2; return 1; }
    sleep 1
  done
}

report_failure() {
  mkdir -p "${warning%/*}"
  printf '%s\n' "the certificates of Kubernetes end soon, and their renewal has failed" "run \`kubernetes-renew\` on the node" >$warning
}

node=$(sed -n 's/^nodeRegistration: { name: \([^,]*\),.*/\1/p' init.yaml)
trap report_failure EXIT
if [ "${1:-}" = now ] || is_due; then
  touch $pending
  # With this file, kubeadm needs no API server, so it also renews certificates that have ended.
  (umask 077; sed "s/INSTALLED_VERSION/$(kubeadm version --output short)/" init.yaml >/run/kubeadm-renewal.yaml)
  kubeadm certs renew all --config /run/kubeadm-renewal.yaml
  rm /run/kubeadm-renewal.yaml
  sync
fi
if [ -e $pending ]; then
  restart etcd SIGTERM
  # It has no state, and after SIGTERM it would refuse requests for a minute before it ends.
  restart kube-apiserver SIGKILL
  restart kube-controller-manager SIGTERM
  restart kube-scheduler SIGTERM
fi
trap - EXIT
rm -f $pending $warning
