#!/bin/sh
# Runs libvirtd from unpacked packages, as the first process of its own namespaces. Its network has no way out.
# Arguments: the unpacked packages, a folder for its files, a name in the pool `default`, and the disk that gets it.
# A disk without a boot loader also needs a kernel, its initrd and its arguments.
set -eu
tools=$(realpath "$1") place=$2
mkdir "$place/pool" "$place/layers"
qemu-img convert -O qcow2 "$4" "$place/pool/$3"

mount -t tmpfs tmpfs "$place/layers"
cd "$place/layers"
mkdir -p etc etc-work usr/lib usr-work
# Older packages have their libraries below /lib.
cp -a "$tools/lib/x86_64-linux-gnu" usr/lib
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$PWD/etc,workdir=$PWD/etc-work" /etc
mount -t overlay overlay -o "lowerdir=/usr:$tools/usr,upperdir=$PWD/usr,workdir=$PWD/usr-work" /usr
for folder in /run /var/lib /var/cache /var/log; do mount -t tmpfs tmpfs "$folder"; done
mount -t sysfs sysfs /sys
# KVM inside of a virtual machine can be much slower than emulation.
test ! -e /dev/kvm || mount --bind /dev/null /dev/kvm
mkdir -p /etc/libvirt /var/lib/misc
export PATH="$PWD/bin:/usr/sbin:/usr/bin"
if [ $# -gt 4 ]; then
    mkdir bin
    cat >bin/qemu-system-x86_64 <<END
#!/bin/sh
# libvirt also starts QEMU to ask for its features.
test "\$1" != -name || set -- "\$@" -kernel '$5' -initrd '$6' -append '$7'
exec /usr/bin/qemu-system-x86_64 "\$@"
END
    chmod +x bin/qemu-system-x86_64
fi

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
<network xmlns:dnsmasq="http://libvirt.org/schemas/network/dnsmasq/1.0">
  <name>default</name>
  <bridge name="virbr0" stp="off"/>
  <ip address="192.168.122.1" prefix="24"><dhcp><range start="192.168.122.2" end="192.168.122.254"/></dhcp></ip>
  <dnsmasq:options><dnsmasq:option value="no-ping"/></dnsmasq:options>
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
