#!/bin/sh
# Stops the pods, which outlast kubelet and containerd, and removes their network. Their volumes stay.
set -u
! systemctl --quiet is-active kubelet || systemctl stop kubelet || exit

tasks() { ctr --namespace k8s.io tasks "$@"; }
# A pod with one namespace of processes ends with its sandbox, so that is stopped last.
running() { # KIND
  ids=$(ctr --namespace k8s.io containers list --quiet "labels.\"io.cri-containerd.kind\"==$1")
  tasks list | awk '$3 == "RUNNING" { print $1 }' | grep -Fx -e "$ids"
}

# Waits as long as Kubernetes does by default.
stop() { # KIND SIGNAL
  for task in $(running "$1"); do tasks kill --signal "$2" "$task"; done
  end=$(($(date +%s) + 30))
  while [ -n "$(running "$1")" ]; do
    [ "$(date +%s)" -lt $end ] || return 1
    echo "waiting for the pods to stop"
    sleep 1
  done
}

if systemctl --quiet is-active containerd; then
  stop container SIGTERM || stop container SIGKILL || exit
  stop sandbox SIGKILL || exit
fi

for link in pods pods-vxlan; do
  [ ! -e /sys/class/net/$link ] || ip link delete $link || exit
done
rm -f /etc/cni/net.d/10-pods.conflist
