#!/bin/sh
# Runs two sites behind NAT, and public hosts, until it is ended. Runs in new network, mount and process namespaces, with the
# `/proc` of its parent.
#
#   nat_sites.sh FOLDER TOOLS HOST...      HOST is NAME,BRIDGE,ADDRESS; BRIDGE is `public`, `a` or `b`
#
# The owner is at 203.0.113.100. The routers of both sites use 192.168.1.0/24 inside, and forward port 22NN to sshd of
# 192.168.1.NN. FOLDER/NAME.pid has the first process of each host and router. FOLDER/ready appears when all answer.
set -eu
folder=$1 tools=$2; shift 2

layer=$folder/layer
mkdir "$layer"; mount -t tmpfs -o mode=755 layer "$layer"
mkdir -p "$layer/usr/sbin" "$layer/usr/local/bin" "$layer/etc/ssh" "$layer/root"
cp "$tools/usr/sbin/sshd" "$layer/usr/sbin"
for library in "$tools"/usr/lib/*/libwrap.so.0*; do
    place=$layer/${library#"$tools"/}; mkdir -p "${place%/*}"; cp -a "$library" "$place"
done
for name in wg wg-quick wireguard-go nebula nebula-cert; do
    if [ -e "$tools/usr/bin/$name" ]; then cp "$tools/usr/bin/$name" "$layer/usr/local/bin"; fi
done
# The program lies below `/` too, so hosts get it through an overlay of its own.
mkdir -p "$folder/empty" "$folder/program"
mount -t overlay overlay -o "lowerdir=$folder/installed:$folder/empty" "$folder/program"
{ grep -v '^sshd:' /etc/passwd; echo 'sshd:x:65533:65534::/run/sshd:/usr/sbin/nologin'; } >"$layer/etc/passwd"
: >"$layer/root/.bashrc"; : >"$layer/root/.profile"; : >"$layer/etc/resolv.conf"
echo '127.0.0.1 localhost' >"$layer/etc/hosts"
cp -p "$folder/host_key" "$layer/etc/ssh/ssh_host_ed25519_key"
cp "$folder/host_key.pub" "$layer/etc/ssh/ssh_host_ed25519_key.pub"
cp "$folder/key.pub" "$layer/etc/ssh/authorized"
printf '%s\n' 'HostKey /etc/ssh/ssh_host_ed25519_key' 'AuthorizedKeysFile /etc/ssh/authorized' 'UsePAM no' \
    'KexAlgorithms curve25519-sha256' >"$layer/etc/ssh/sshd_config"

cat >"$folder/boot" <<'BOOT'
set -eu
name=$1 place=$2/$1
read -r pid _ </proc/self/stat
hostname "$name"; ip link set lo up
mkdir -p "$place/upper" "$place/work" "$place/root"
mount -t overlay overlay -o "lowerdir=$2/layer:$2/program:/,upperdir=$place/upper,workdir=$place/work" "$place/root"
cd "$place/root"
mount -t proc proc proc; mount --rbind /dev dev; mount -t tmpfs tmpfs run; mount -t tmpfs tmpfs tmp
rm -rf var/lib/muster*; mkdir run/sshd
exec chroot . sh -c '/usr/sbin/sshd -E /run/sshd/log; echo "$0"; while :; do sleep 3600 & wait; done' "$pid" >"$place.pid"
BOOT

start() { # NAME
    unshare --net --uts --mount --pid --fork --kill-child sh "$folder/boot" "$1" "$folder" &
    until [ -s "$folder/$1.pid" ]; do kill -0 $!; sleep 0.02; done
}
inside() { # NAME COMMAND...
    network=/proc/$(cat "$folder/$1.pid")/ns/net; shift
    nsenter --net="$network" "$@"
}
# Without large segments, so that a router sees packets as they are on a wire.
connect() { # NAME DEVICE BRIDGE ADDRESS
    ip link add "$1-$2" up master "to-$3" type veth peer name "$2" netns "/proc/$(cat "$folder/$1.pid")/ns/net"
    printf 'address add %s/24 dev %s\nlink set %s gso_max_segs 1 up\n' "$4" "$2" "$2" | inside "$1" ip -batch -
}
router() { # SITE ADDRESS NAT_FLAGS
    start "router-$1"; connect "router-$1" wan public "$2"; connect "router-$1" lan "$1" 192.168.1.1
    inside "router-$1" sh -c 'cd /proc/sys/net; echo 1 >ipv4/ip_forward'
    inside "router-$1" nft -f - <<RULES
table ip router {
    chain outward { type nat hook postrouting priority srcnat; oifname wan masquerade $3; }
    chain inward {
        type nat hook prerouting priority dstnat
        iifname wan dnat ip to tcp dport map { 2211 : 192.168.1.11 . 22, 2212 : 192.168.1.12 . 22 }
    }
    chain own { type filter hook input priority filter; iifname wan drop; }
    chain narrow { type filter hook prerouting priority -450; }
}
RULES
    inside "router-$1" sh -c 'cd /proc/sys/net/netfilter; echo 10 | tee nf_conntrack_udp_timeout >nf_conntrack_udp_timeout_stream'
}

ip link set lo up
for bridge in public a b; do ip link add "to-$bridge" up type bridge; done
ip address add 203.0.113.100/24 dev to-public
router a 203.0.113.1 ''
router b 203.0.113.2 fully-random
for host; do
    name=${host%%,*} address=${host##*,} bridge=${host#*,}; bridge=${bridge%,*}
    start "$name"; connect "$name" eth0 "$bridge" "$address"
    [ "$bridge" = public ] || inside "$name" ip route add default via 192.168.1.1
done
: >"$folder/ready"
wait
