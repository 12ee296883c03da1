# Makes the system in which it runs fit for a physical machine, and writes its boot files to /run/output.
# /run/tree shows the same files without other mounts, and /run/boot the layer with the kernel.
set -eu
cd /run/output

# Unlike sandbox nodes, these machines have disks and a screen, and can lose their power.
sed -i '/^force-unsafe-io/d; s/; files are not forced.*/./' /etc/dpkg/dpkg.cfg.d/muster
systemctl --quiet unmask getty@tty1.service fstrim.timer dev-hugepages.mount dev-mqueue.mount sys-kernel-config.mount
systemctl --quiet enable systemd-networkd.service
systemctl --quiet disable ipmievd.service || true
# Updates of the firmware come from there.
sed -i '/non-free-firmware/!s/^deb .*/& non-free-firmware/' /etc/apt/sources.list
# Each machine makes its own.
rm -f /etc/ssh/ssh_host_*

# A group's packages may add tools to the initramfs that assemble RAID arrays, which writes to disks.
cp /run/boot/boot/vmlinuz-* kernel
cp /run/boot/boot/initrd.img-* initrd
cp -L /usr/lib/ipxe/undionly.kpxe /usr/lib/ipxe/snponly.efi .
cp /usr/lib/shim/shimx64.efi.signed shimx64.efi
cp /usr/lib/grub/x86_64-efi-signed/grubnetx64.efi.signed grubx64.efi
mksquashfs /run/tree root -quiet -no-progress -comp zstd -Xcompression-level 5 -b 256K
chmod 644 -- *
sha256sum -- * >/tmp/SHA256SUMS
mv /tmp/SHA256SUMS .
