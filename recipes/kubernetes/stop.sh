#!/bin/sh
# Stops the pods, which outlast kubelet and containerd, and removes their network. Their volumes stay.
set -u

# The unit is disabled only when the recipe leaves the node. A restart must not disturb the pods.
[ "$(systemctl is-enabled kubernetes-network)" = disabled ] || exit 0
! systemctl --quiet is-active kubelet || systemctl stop kubelet || exit

tasks() { ctr --namespace k8s.io tasks "$@"; }
running() { # KIND
  ids=$(ctr --namespace k8s.io containers list --quiet "labels.\"io.cri-containerd.kind\"==$1")
  tasks list | awk '$3 == "RUNNING" { print $1 }' | grep -Fx -e "$ids"
}

stop() { # KIND SIGNAL
  for task in $(running "$1"); do tasks kill --signal "$2" "$task"; done
  end=$(($(date +%s) + 30))
  while [ -n "$(running "$1")" ]; do
    [ "$(date +%s)" -lt $end ] || return 1
    sleep 1
  done
}

if systemctl --quiet is-active containerd; then
  stop container SIGTERM || stop container SIGKILL || exit
  # Last, since a pod with one namespace of processes ends with its sandbox.
  stop sandbox SIGKILL || exit
fi

for link in pods pods-vxlan; do
  [ ! -e /sys/class/net/$link ] || ip link delete $link || exit
done
rm -f /etc/cni/net.d/10-pods.conflist

# The rules of kube-proxy would go on redirecting the ports of services.
for table in filter mangle nat; do
  iptables --table $table --list-rules | awk -v table=$table '
    BEGIN { print "*" table }
    $1 == "-N" && $2 ~ /^KUBE-/ { print "-F", $2; chains = chains "-X " $2 "\n" }
    $1 == "-A" && $2 !~ /^KUBE-/ && /-j KUBE-|! -d 100[.]64[.]0[.]0\/10 -j MASQUERADE/ { sub(/^-A/, "-D"); print }
    END { print chains "COMMIT" }' | iptables-restore --noflush
done
