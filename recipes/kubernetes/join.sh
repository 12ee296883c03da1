#!/bin/sh
# Joins the cluster. A new control node has another certificate authority: the node then drops its pods, and joins again.
set -eu
cd /etc/kubernetes
authority=$(grep caCertHashes join.yaml)
[ "$authority" != "$(cat joined 2>/dev/null)" ] || exec systemctl start kubelet
[ ! -e pki/ca.crt ] || kubeadm reset --force
kubeadm join --config join.yaml --ignore-preflight-errors "$(cat ignored-checks)"
echo "$authority" > joined
sync
