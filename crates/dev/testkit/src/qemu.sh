# Makes the unpacked QEMU usable, and builds a Linux guest that boots in two seconds without KVM.
# Runs in an empty folder below the unpacked packages. $MOUNT_SEED is the script that cloud-init would run.
set -eu
tools=$(realpath ..)
mkdir -p bin share/qemu/firmware first/bin first/dev first/new first/proc first/sys root
cat >bin/qemu-system-x86_64 <<'END'
#!/bin/sh
tools=${0%/*}/../..
export LD_LIBRARY_PATH="$tools/usr/lib/x86_64-linux-gnu:$tools/lib/x86_64-linux-gnu"
export QEMU_MODULE_DIR="$tools/usr/lib/x86_64-linux-gnu/qemu"
exec "$tools/usr/bin/qemu-system-x86_64" -L "$tools/usr/share/qemu" -L "$tools/usr/share/seabios" "$@"
END
for file in "$tools"/usr/share/qemu/firmware/*; do
    sed "s|/usr/share|$tools&|" "$file" >"share/qemu/firmware/${file##*/}"
done

# The kernel is unpacked here, which is much quicker than in the guest. The offsets are those of the x86 boot protocol.
packed=$(ls "$tools"/boot/vmlinuz-* | tail -n 1)
number() { od -An -j "$1" -N "$2" -t "u$2" "$packed"; }
tail -c +$((($(number 497 1) + 1) * 512 + $(number 584 4) + 1)) "$packed" | head -c $(($(number 588 4) - 4)) | lz4 -d >vmlinux

modules='virtio_ring virtio virtio_pci_modern_dev virtio_pci_legacy_dev virtio_pci virtio_blk failover net_failover
    virtio_net evdev button'
for module in $modules cdrom isofs; do
    # Signatures and type information take long to check.
    objcopy -R .BTF "$(find "$tools/lib/modules/${packed##*/vmlinuz-}" -name "$module.ko")" "first/$module.ko"
done
cp "$tools/bin/busybox" first/bin
cat >first/init <<END
#!/bin/busybox sh
/bin/busybox mount -t proc none /proc
for module in $(echo $modules) \${agent:+cdrom isofs}; do insmod /\$module.ko; done
mount -t devtmpfs none /dev
mount -t ext4 /dev/vda /new
test -z "\$agent" || exec switch_root /new /init
# Without an agent, the disk is only for data, and a shell answers on port 23.
mount -t sysfs none /sys
IFS=: read -r _ _ a b c d </sys/class/net/eth0/address
ifconfig eth0 \$((0x\$a)).\$((0x\$b)).\$((0x\$c)).\$((0x\$d))
nc -ll -p 23 -e /bin/busybox sh &
exec 3</dev/input/event0
echo '"ready"' >/dev/ttyS1
head -c 1 <&3 >/dev/null
poweroff -f
END

(cd root && mkdir -p bin dev etc proc root run sys tmp var/lib var/log)
cp "$tools/bin/busybox" root/bin
for name in $("$tools/bin/busybox" --list | grep -vx busybox); do ln -s busybox "root/bin/$name"; done
echo root:x:0:0::/root:/bin/sh >root/etc/passwd
echo root:x:0: >root/etc/group
printf %s "$MOUNT_SEED" >root/mount-seed
cat >root/init <<'END'
#!/bin/sh
mount -t proc none /proc
mount -t sysfs none /sys
mount -t devtmpfs none /dev
mount -t tmpfs none /run
echo the guest has booted
exec 3</dev/input/event0
sh /mount-seed
# Waits for the power button.
head -c 1 <&3 >/dev/null
echo the guest shuts down
poweroff -f
END
chmod +x bin/* first/init root/init
(cd first && find . | bin/busybox cpio -o -H newc >../initrd)
/sbin/mke2fs -q -t ext4 -b 4096 -d root disk.raw 32M
qemu-img convert -O qcow2 disk.raw disk.qcow2
rm -r first root disk.raw
