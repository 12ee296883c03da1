# Writes the system to a disk, for BIOS, UEFI and Secure Boot. Its root partition gets its final name last.
# The tools are those of the system itself, which is mounted at $root with the files of this node. The argument is the step.
# shellcheck disable=SC2154 # disk, root, folder, unfinished, finished and arguments are in the environment
tool() { chroot "$root" "$@"; }
share_kernel() { for name in dev proc sys run; do mount --bind "/$name" "$1/$name"; done; }
case $disk in *[0-9]) part=${disk}p ;; *) part=$disk ;; esac
target=$folder/target

# Puts the new system before all others, but leaves the network first if it is.
add_boot_entry() {
    tool mount -t efivarfs efivarfs /sys/firmware/efi/efivars || return
    read_entries() { tool efibootmgr | sed -n "s/^$1.*/\\1/p"; }
    own='Boot\([0-9A-F]*\). Muster'
    for old in $(read_entries "$own"); do tool efibootmgr --quiet --bootnum "$old" --delete-bootnum; done
    order=$(read_entries 'BootOrder: \(.*\)') current=$(read_entries 'BootCurrent: \(.*\)')
    tool efibootmgr --quiet --create --disk "$disk" --part 2 --label Muster --loader '\EFI\debian\shimx64.efi' || return
    new=$(read_entries "$own")
    [ "${order%%,*}" != "$current" ] || tool efibootmgr --quiet --bootorder "$current,$new${order#"$current"}"
    tool efibootmgr --quiet --bootnext "$new"
}

case $1 in
partition)
    for name in dev proc sys; do mount --bind "/$name" "$root/$name"; done
    # Old members of RAID arrays and LVM have signatures that a new table alone would leave.
    for old in $(lsblk --noheadings --raw --output PATH "$disk" | sed 1d); do wipefs --quiet --all --force "$old"; done
    tool sfdisk --quiet --lock=yes --wipe always --wipe-partitions always "$disk" <<END
label: gpt
size=1MiB, type=21686148-6449-6E6F-744E-656564454649
size=512MiB, type=uefi
type=linux, name="$unfinished"
END
    udevadm settle --timeout 60
    tool mkfs.vfat -F 32 -n EFI "${part}2"
    tool mkfs.ext4 -q -F "${part}3"
    udevadm settle --timeout 60
    ;;
copy)
    mkdir -p "$target"
    mount -t ext4 "${part}3" "$target"
    mkdir -p "$root/run/target"
    mount --bind "$target" "$root/run/target"
    touch "$root/run/image"
    mount --bind "$folder/root" "$root/run/image"
    tool unsquashfs -quiet -no-progress -data-queue 32 -frag-queue 32 -force -dest /run/target /run/image
    tool cp -a --parents --remove-destination /etc/hostname /etc/hosts /etc/resolv.conf /etc/systemd /usr/local/lib/muster \
        /var/lib/muster /var/lib/systemd /run/target
    umount "$root/run/image" "$root/run/target"
    ;;
loader)
    uuid() { tool blkid --probe --match-tag UUID --output value "$1"; }
    system=$(uuid "${part}3")
    mkdir -p "$target/boot/efi" "$target/etc/default/grub.d"
    mount -t vfat "${part}2" "$target/boot/efi"
    printf 'UUID=%s / ext4 defaults 0 1\nUUID=%s /boot/efi vfat umask=0077,nofail 0 0\n' "$system" "$(uuid "${part}2")" >"$target/etc/fstab"
    printf 'GRUB_TIMEOUT=1\nGRUB_TERMINAL=console\nGRUB_CMDLINE_LINUX="root=UUID=%s %s"\n' "$system" "$arguments" \
        >"$target/etc/default/grub.d/muster.cfg"
    share_kernel "$target"
    chroot "$target" grub-install --target=i386-pc "$disk"
    # Firmware that loses or refuses the boot entry still finds EFI/BOOT.
    chroot "$target" grub-install --target=x86_64-efi --no-nvram --uefi-secure-boot --force-extra-removable
    chroot "$target" update-grub
    # With this file, Debian updates both loaders with their packages.
    touch "$target/etc/grub.d/enable_cloud"
    umount "$target/run" "$target/sys" "$target/proc" "$target/dev" "$target/boot/efi" "$target"
    sync
    tool sfdisk --quiet --no-reread --no-tell-kernel --part-label "$disk" 3 "$finished"
    sync
    if [ -d /sys/firmware/efi ] && ! { modprobe efivarfs && add_boot_entry; }; then
        echo "muster: the firmware has refused the boot entry; put this disk first in its boot order" >/dev/console
    fi
    hwclock -u -w || true
    ;;
esac
