#!/bin/bash
# Connects the pods of all nodes by VXLAN. The subnet of a node's pods and the hardware address of its end of the tunnel
# follow from the node's address, so no daemon is needed.
set -euo pipefail
. /etc/kubernetes/settings

# The first three parts of the addresses of a node's pods.
prefix() { local IFS=.; set -- $1; echo "100.$((64 + $3 % 64)).$4"; }
hardware_address() { local IFS=.; printf '02:00:%02x:%02x:%02x:%02x' $1; }

modprobe --quiet --all overlay br_netfilter vxlan || true
sysctl --quiet net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
own=$(prefix "$address")
link=$(ip -o address show to "$address" | awk '{ print $2; exit }')
mtu=$(($(cat "/sys/class/net/$link/mtu") - 50))

[ -e /sys/class/net/pods-vxlan ] ||
  ip link add pods-vxlan address "$(hardware_address "$address")" mtu $mtu type vxlan id 1 local "$address" dstport 8472 nolearning
ip address replace "$own.0/32" dev pods-vxlan
ip link set pods-vxlan up
for peer in $(cat /etc/kubernetes/peers); do
  other=$(prefix "$peer")
  if [ "$other" = "$own" ]; then
    echo "the pods of $address and $peer would have the same addresses; use a network of /18 or smaller" >&2
    exit 1
  fi
  ip neighbour replace "$other.0" lladdr "$(hardware_address "$peer")" dev pods-vxlan
  bridge fdb replace "$(hardware_address "$peer")" dev pods-vxlan dst "$peer"
  ip route replace "$other.0/24" via "$other.0" dev pods-vxlan onlink
done

masquerade=(POSTROUTING -t nat -s "$own.0/24" ! -d 100.64.0.0/10 -j MASQUERADE)
iptables -C "${masquerade[@]}" 2>/dev/null || iptables -A "${masquerade[@]}"
# Addresses of services are translated only if some route leads to them.
[ -n "$(ip route show default)" ] || ip route replace 10.96.0.0/12 dev "$link"

mkdir -p /etc/cni/net.d
cat > /etc/cni/pods.new <<END
{ "cniVersion": "0.4.0", "name": "pods", "plugins": [
  { "type": "bridge", "bridge": "pods", "mtu": $mtu, "isDefaultGateway": true, "hairpinMode": true,
    "ipam": { "type": "host-local", "dataDir": "/run/cni/addresses", "subnet": "$own.0/24" } },
  { "type": "portmap", "capabilities": { "portMappings": true } } ] }
END
mv /etc/cni/pods.new /etc/cni/net.d/10-pods.conflist
# containerd does not notice a file that is only moved into its folder.
echo >> /etc/cni/net.d/10-pods.conflist
