#!/bin/sh
# One boot of a machine. It is the first process of its namespaces, and ends when its standard input is closed.
# Expects `place`, `image`, `router`, `link`, `private`, `public` and the script `debian`.
set -eu
if [ ! -d "$place/upper" ]; then
    mkdir -p "$place/upper" "$place/work" "$place/root"
    cd "$place/upper"
    # Programs are shared between machines, and never changed in place.
    cp -al "$image/usr" .
    for folder in "$image"/*; do [ "$folder" = "$image/usr" ] || cp -a "$folder" .; done
    cp "$place/user-data" user-data
fi
layers=/
if [ -e "$place/../layers" ]; then layers=$(cat "$place/../layers"); fi
mount -t overlay overlay -o "lowerdir=$layers,upperdir=$place/upper,workdir=$place/work" "$place/root"

ip -batch - <<LINKS
link add eth0 type veth peer name $link netns $router
link set lo up
link set eth0 up
addr add $private/32 dev eth0
${public:+addr add $public/32 dev eth0}
route add 10.92.0.0/16 via 10.92.0.1 dev eth0 onlink src $private
route add 10.91.0.0/16 via 10.92.0.1 dev eth0 onlink src ${public:-$private}
LINKS
nsenter "--net=$router" ip -batch - <<LINKS
link set $link up
route replace $private dev $link
${public:+route replace $public dev $link}
LINKS
: >"$place/wired"

cd "$place/root"
mount -t proc proc proc; mount -t tmpfs -o mode=755 tmpfs run; mount -t tmpfs tmpfs tmp
cat /proc/sys/kernel/random/uuid >run/boot_id; mount --bind run/boot_id proc/sys/kernel/random/boot_id
if [ "$layers" != / ]; then eval "$debian"; fi
mount --rbind /dev dev
exec chroot . env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin sh -c '
trap "exit 0" TERM
exec 3<&0 </dev/null
set -a; . /etc/environment; set +a
mkdir /run/sshd; /usr/sbin/sshd -D -e &
if [ -e /user-data ]; then
    mv /user-data /run/user-data; sh /run/user-data &
else
    hostname -F /etc/hostname
    # What a service manager and cloud-init would do.
    if [ -x /usr/local/lib/muster/supervise ]; then /usr/local/lib/muster/supervise >>/var/lib/muster/agent.log 2>&1 & fi
    for script in /var/lib/cloud/scripts/per-boot/*; do [ ! -x "$script" ] || "$script"; done
fi
cat <&3 &
wait $!'
