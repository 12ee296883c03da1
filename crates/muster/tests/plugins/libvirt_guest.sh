#!/bin/sh
# Writes a disk for the small guest of the testkit. It gets an address by DHCP, answers on the ports of the agent and of
# sshd if it has found user data, and obeys the power button. Most cases of the contract need no more.
# Arguments: a static BusyBox, and the file to write.
set -eu
root=$2.root
mkdir -p "$root/bin" "$root/dev" "$root/proc" "$root/seed"
cp "$1" "$root/bin/busybox"
cat >"$root/lease" <<'END'
#!/bin/busybox sh
test "$1" != bound || ifconfig eth0 "$ip" netmask "$subnet"
END
cat >"$root/init" <<'END'
#!/bin/busybox sh
/bin/busybox mount -t proc none /proc
set -e
mount -t devtmpfs none /dev
exec 3</dev/input/event0
mount -t iso9660 -o ro /dev/vdb /seed
test -s /seed/user-data
ifconfig eth0 up
udhcpc -q -T 1 -t 60 -s /lease
for port in 7374 22; do nc -ll -p "$port" -e /bin/busybox echo & done
head -c 1 <&3 >/dev/null
poweroff -f
END
chmod +x "$root/init" "$root/lease"
/sbin/mke2fs -q -t ext4 -b 4096 -d "$root" "$2" 16M
