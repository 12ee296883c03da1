#!/bin/bash
# Runs the router's unit on a sandbox node, between two networks. Its filter must last as long as forwarding is on.
# shellcheck disable=SC2016,SC2154 # The node expands the quoted text, and the test sets `sources`.
cp "$sources/router.service" .
{ printf '%s\n' 'define inner = 10.1.0.0/24' 'define outer = { "net2" }'; cat "$sources/router.nft"; } >router.nft
cat >cluster.yaml <<'END'
cluster: router
groups:
  head:
    image: debian-12
    cloud_init: { packages: [nftables] }
    files:
      /etc/systemd/system/muster-router.service: { source: router.service }
      /etc/systemd/network/muster-router.nft: { source: router.nft }
END
muster up
on head-1 'for n in 1 2; do
    ip netns add n$n
    ip link add net$n up type veth peer name eth0 netns n$n
    ip address add 10.$n.0.1/24 dev net$n
    printf "%s\n" "link set eth0 up" "address add 10.$n.0.2/24 dev eth0" "route add default via 10.$n.0.1" | ip -n n$n -batch -
done'
reaches() { on head-1 "nsenter --net=/run/netns/n$1 ping -c 1 -W 2 10.$2.0.2"; }

on head-1 'systemctl start muster-router'
reaches 1 2
refused '100% packet loss' reaches 2 1
on head-1 'systemctl stop muster-router'
refused '100% packet loss' reaches 2 1
on head-1 'nft flush ruleset'
reaches 2 1
muster down --yes
