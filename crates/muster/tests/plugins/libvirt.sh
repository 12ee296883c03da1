#!/bin/sh
# Runs libvirtd from unpacked packages, as the first process of its own namespaces. Its network has no way out.
# Arguments: the unpacked packages, an empty folder, a disk, and the name that the disk gets in the pool `default`.
set -eu
tools=$(realpath "$1") place=$2
mkdir "$place/pool" "$place/layers"
qemu-img convert -O qcow2 "$3" "$place/pool/$4"

mount -t tmpfs tmpfs "$place/layers"
cd "$place/layers"
mkdir -p etc etc-work usr/lib usr-work
# Older packages have their libraries below /lib.
cp -a "$tools/lib/x86_64-linux-gnu" usr/lib
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$PWD/etc,workdir=$PWD/etc-work" /etc
mount -t overlay overlay -o "lowerdir=/usr:$tools/usr,upperdir=$PWD/usr,workdir=$PWD/usr-work" /usr
for folder in /run /var/lib /var/cache /var/log; do mount -t tmpfs tmpfs "$folder"; done
mount -t sysfs sysfs /sys
mkdir -p /etc/libvirt /var/lib/misc
export PATH=/usr/sbin:/usr/bin

echo 'auth_unix_rw = "none"' >/etc/libvirt/libvirtd.conf
cat >/etc/libvirt/qemu.conf <<'END'
user = "root"
group = "root"
security_driver = "none"
remember_owner = 0
namespaces = []
cgroup_controllers = []
stdio_handler = "file"
END
cat >network.xml <<'END'
<network>
  <name>default</name>
  <bridge name="virbr0" stp="off"/>
  <ip address="192.168.122.1" prefix="24"><dhcp><range start="192.168.122.2" end="192.168.122.254"/></dhcp></ip>
</network>
END
# libvirt looks this account up before it reads its settings.
id libvirt-qemu >/dev/null 2>&1 || useradd --system --user-group libvirt-qemu

libvirtd &
daemon=$!
export LIBVIRT_DEFAULT_URI=qemu:///system
until virsh version >/dev/null 2>&1; do
    kill -0 "$daemon"
    sleep 0.2
done
virsh pool-create-as default dir --target "$place/pool"
virsh net-create network.xml
echo ready
wait
