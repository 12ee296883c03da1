#!/bin/sh
# Starts kubelet, after providing what it expects and a node without a kernel of its own lacks.
set -eu
. /etc/kubernetes/settings

mount --make-rshared /
[ -e /dev/kmsg ] || ln -s /dev/null /dev/kmsg
# kubelet exits if it cannot set these. Where they are read-only, it reads them from files, and the kernel keeps its values.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
  kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  path=/proc/sys/${setting%=*} value=${setting#*=}
  if [ -e "$path" ] && [ ! -w "$path" ] && [ "$(cat "$path")" != "$value" ]; then
    echo "$value" > "/run/kubelet-${path##*/}"
    mount --bind "/run/kubelet-${path##*/}" "$path"
  fi
done

exec kubelet --config=/var/lib/kubelet/config.yaml --node-ip="$address" \
  --kubeconfig=/etc/kubernetes/kubelet.conf --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf \
  $(cat /etc/kubernetes/kubelet-options) "$@"
