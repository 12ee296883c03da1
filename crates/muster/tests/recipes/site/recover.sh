#!/bin/bash
# The last of three members of Swarm or Kubernetes becomes a cluster of its own, with the data, and gets new peers.
if [ -d recipes/kubernetes-programs ]; then
    settings='recipe: kubernetes/control, vars: { folder: /opt/kubernetes }, mounts: { /opt/kubernetes: ./recipes/kubernetes-programs }'
    member=kubernetes-member store='kubectl create configmap NAME' list='kubectl get configmaps'
else
    settings='recipe: swarm/manager'
    member=swarm-member store='echo 7 | docker config create NAME -' list='docker config ls'
fi
echo "{ cluster: lost, vars: { replicated: true }, groups: { n: { $settings, image: debian-12, count: 3 } } }" > cluster.yaml
muster up
on n-1 "${store/NAME/before}"
eventually before on n-3 "$list"
muster node stop n-1,n-2 --no-drain --yes

on n-3 "$member recover"
eventually before on n-3 "$list"
on n-3 "${store/NAME/after}"
muster node replace n-1,n-2 --no-drain --allow-destroy=n-1,n-2 --yes
muster up
for node in n-1 n-2; do eventually 'after.*before' on $node "$list | xargs"; done
muster down --yes
