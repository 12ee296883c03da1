# One function for each step that changes a volume. script.rs sets $group, $logical, $snapshot, $drop_in and $exports.
set -eu
export LC_ALL=C PATH="$PATH:/usr/sbin:/sbin" LVM_SUPPRESS_FD_WARNINGS=1
device=/dev/$group/$logical
# Precedes the lines of fstab that must not be used during a shrink.
disabled="#muster-shrink-$group"

fail() { echo "$*" >&2; exit 1; }

users_of() { find /proc/[0-9]*/cwd /proc/[0-9]*/fd \( -lname "$1" -o -lname "$1/*" \) 2>/dev/null | cut -d/ -f3 | sort -u | xargs; }

fail_in_use() {
    users=$(users_of "$1")
    fail "$1 is in use${users:+ by the processes $users}"
}

# LVM leaves its metadata in the write caches of the disks, where a power loss may keep later writes and lose earlier ones.
flush() { pvs --noheadings -o pv_name --select "vg_name=$group" 2>/dev/null | grep / | xargs --no-run-if-empty sync; }

# A step whose connection was lost may still be running.
locked() {
    exec 9>/run/muster-volumes.lock
    flock --nonblock 9 || { echo "progress: waiting for an earlier step"; flock 9; }
    "$@"
    flush
}

# Runs awk on fstab, and replaces the file atomically.
edit_fstab() {
    awk -v disabled="$disabled" "$@" /etc/fstab >/etc/fstab.muster
    if cmp -s /etc/fstab.muster /etc/fstab; then rm /etc/fstab.muster; return; fi
    cp --attributes-only --preserve=all /etc/fstab /etc/fstab.muster
    touch /etc/fstab.muster
    sync /etc/fstab.muster
    mv /etc/fstab.muster "$(readlink -f /etc/fstab)"
    sync /etc
}

tags() { vgs --noheadings -o vg_tags "$group" | tr -d ' ' | tr , '\n'; }
group_of() { pvs --noheadings -o vg_name "$1" 2>/dev/null | tr -d ' '; }
superblock() { dumpe2fs -h "$device" 2>/dev/null | sed -n "s/^$1: *//p"; }
is_mounted_at() { test "$(findmnt --noheadings --first-only -o MAJ:MIN --mountpoint "$1" | tr -d ' ')" = "$(lsblk -dnro MAJ:MIN "$device")"; }
is_open() { test -b "$device" && test "$(dmsetup info --columns --noheadings -o open "$device" | tr -d ' ')" != 0; }
device_with_serial() { lsblk -dnpo NAME,SERIAL | awk -v serial="$1" 'index($2, serial) == 1 { print $1; exit }'; }

# Without --yes, LVM refuses a device that has data.
add_device() {
    pvcreate "$1"
    sync "$1"
    if vgs "$group" >/dev/null 2>&1; then vgextend "$group" "$1"; else vgcreate "$group" "$1"; fi
}

add_serial() {
    for _ in $(seq 120); do
        udevadm settle --timeout=60 || true
        found=$(device_with_serial "$1")
        if test -n "$found"; then add_device "$found"; return; fi
        sleep 1
    done
    fail "no disk with the serial number $1 has appeared"
}

create() { lvcreate --yes --name "$logical" --addtag muster.unformatted "$@" "$group"; }
activate() { lvchange --yes --activate y "$group/$logical"; }

# The type is fixed, because that for small devices has blocks of 1 KiB, which limit the growth.
format() {
    mkfs.ext4 -q -F -T default -m 0 "$device"
    lvchange --deltag muster.unformatted "$group/$logical"
}

# Programs get an error instead of filling the root disk while the volume is absent. Only this mount namespace loses the mount.
protect() {
    unshare --mount sh -ec '
        while mountpoint --quiet "$1"; do umount --lazy --no-mtab "$1"; done
        chattr +i "$1/." 2>/dev/null || chmod 0 "$1"' sh "$1"
}

mount_volume() {
    if ! is_mounted_at "$1"; then
        ! mountpoint --quiet "$1" || fail "something else is mounted at $1"
        test -e "$drop_in" || test -z "$(ls -A "$1" 2>/dev/null)" || fail "$1 contains files, which the volume would hide"
        test -e "$drop_in" || test -z "$(users_of "$1")" || fail_in_use "$1"
    fi
    mkdir -p "$1"
    protect "$1"
    edit_fstab -v mount="$1" -v line="$device $1 auto defaults,nofail,x-systemd.device-timeout=10min 0 2" '
        $1 == disabled { sub(/^[^ ]* /, "") }
        $1 !~ /^#/ && $2 == mount { found = 1 }
        { print }
        END { if (!found) print line }'
    systemctl daemon-reload
    # systemd may mount it at the same time.
    is_mounted_at "$1" || mount "$1" || is_mounted_at "$1"
    is_mounted_at "$1" || fail "/etc/fstab names another device for $1"
    if test -e "$drop_in"; then
        if grep -qx '# was running' "$drop_in"; then systemctl start nfs-server; fi
        rm "$drop_in"
        sync "${drop_in%/*}"
        systemctl daemon-reload
    fi
}

extend() {
    vgchange --addtag muster.growing "$group"
    lvextend "$@" "$group/$logical"
}

grow_file_system() {
    resize2fs "$device"
    vgchange --deltag muster.growing "$group"
}

print_minimum() {
    sync
    blocks=$(resize2fs -f -P "$device" | sed -n 's/^Estimated minimum size.*: //p')
    test -n "$blocks" || fail "resize2fs cannot read $device; only ext4 can be shrunk"
    echo $((blocks * $(superblock 'Block size')))
}

begin_shrink() {
    # shellcheck disable=SC2046
    vgchange $(printf ' --addtag %s' "$@") "$group"
}

# Clients get errors if the server answers without the volume, but wait if it does not answer.
unmount_volume() {
    protect "$1"
    if ! test -e "$drop_in"; then
        mkdir -p "${drop_in%/*}"
        {
            if systemctl --quiet is-active nfs-server; then echo '# was running'; fi
            printf '[Unit]\nConditionPathIsMountPoint=%s\n' "$1"
        } >"$drop_in.new"
        sync "$drop_in.new"
        mv "$drop_in.new" "$drop_in"
        sync "${drop_in%/*}" /etc/systemd/system
    fi
    edit_fstab -v mount="$1" '$1 !~ /^#/ && $2 == mount { $0 = disabled " " $0 } { print }'
    if is_mounted_at "$1"; then
        systemctl daemon-reload
        if systemctl --quiet is-active nfs-server; then systemctl stop nfs-server; fi
    fi
    for _ in $(seq 10); do
        if is_mounted_at "$1"; then umount "$1" 2>/dev/null || true; fi
        is_open || return 0
        sleep 1
    done
    fail_in_use "$1"
}

take_snapshot() {
    vgchange --deltag muster.resizing "$group"
    lvcreate --yes --snapshot --size "$1b" --name "$snapshot" "$group/$logical"
}

shrink_file_system() {
    # Exit code 1: errors were corrected.
    e2fsck -f -p "$device" || test $? -eq 1 || fail "the file system has errors: run \`e2fsck -f $device\` on the node"
    vgchange --addtag muster.resizing "$group"
    flush
    resize2fs "$device" $(($1 / 1024))K
    sync "$device"
    vgchange --addtag muster.resized "$group"
}

# A merge starts when the volume is activated, and continues after a reboot.
roll_back() {
    has_snapshot() { lvs --all --noheadings -o lv_name "$group" | tr -d ' []' | grep -qx "$snapshot"; }
    if lvs --noheadings -o lv_name "$group" | tr -d ' ' | grep -qx "$snapshot"; then
        udevadm settle --timeout=60 || true
        lvchange --yes --activate n "$group/$logical"
        lvconvert --merge "$group/$snapshot"
    fi
    lvchange --yes --activate y --poll y "$group/$logical"
    while has_snapshot; do
        sleep 2
        lvchange --refresh --poll y "$group/$logical"
    done
}

remove_snapshot() { lvremove --yes "$group/$snapshot"; }

reduce() {
    test $(($(superblock 'Block count') * $(superblock 'Block size'))) -le "$1" || fail "the file system is larger than $1 bytes"
    lvreduce --yes --force --size "$1b" "$group/$logical"
}

move_data() {
    # An interrupted move is completed first. LVM may be doing that already.
    if lvs --all --noheadings -o lv_attr "$group" | grep -q '^ *p'; then pvmove --interval 2 || true; fi
    test "$(pvs --noheadings -o pv_pe_alloc_count "$1")" -eq 0 || pvmove --interval 2 "$1"
}

release_device() {
    vgreduce "$group" "$1"
    flush
    pvremove "$1"
}

# LVM refuses if the disk still has data.
release_serial() {
    found=$(device_with_serial "$1")
    test -n "$found" || return 0
    case $(group_of "$found") in
    "") ;;
    "$group") release_device "$found" ;;
    *) fail "$found belongs to another volume group" ;;
    esac
}

# Without a snapshot, only e2fsck can repair a file system whose resizing has begun.
cancel_shrink() {
    if tags | grep -qx muster.resizing && ! tags | grep -q '^muster\.snapshot='; then fail "there is no snapshot"; fi
    vgchange --addtag muster.cancelled "$group"
}

end_shrink() {
    # shellcheck disable=SC2046
    vgchange $(tags | grep -E '^muster\.(shrink|mount|snapshot|remove|delete|resizing|resized|cancelled)(=|$)' | sed 's/^/--deltag /') "$group"
}

# Removes the lines of fstab that name the volume by its path, or by something that now leads to its device.
remove_from_fstab() {
    awk '$1 !~ /^#/ && NF > 1 { print $1 }' /etc/fstab | while read -r source; do
        case $source in
        "/dev/$group/"*) ;;
        *) test -b "$device" && test "$(readlink -f "$(findfs "$source" 2>/dev/null)")" = "$(readlink -f "$device")" || continue ;;
        esac
        edit_fstab -v source="$source" '$1 != source'
    done
    systemctl daemon-reload
}

# Nothing is removed until the volume is known to be unused.
destroy() {
    mounted=
    for mount; do if test -b "$device" && is_mounted_at "$mount"; then mounted="$mounted $mount"; fi; done
    tries=0
    while is_open; do
        if test $((tries += 1)) -gt 5; then
            for mount in $mounted; do is_mounted_at "$mount" || mount "$mount" || mount "$device" "$mount"; done
            fail_in_use "${1:-$device}"
        fi
        test $tries -eq 1 || sleep 1
        # The cache of the NFS server holds the mount.
        if systemctl --quiet is-active nfs-server; then exportfs -f; fi
        for mount in $mounted; do if is_mounted_at "$mount"; then umount "$mount" 2>/dev/null || true; fi; done
    done
    for mount in $mounted; do edit_fstab -v mount="$mount" '$1 ~ /^#/ || $2 != mount'; done
    edit_fstab '$1 != disabled'
    rm -f "$drop_in"
    # The UUID of its file system can be read only while it is active.
    activate 2>/dev/null || true
    remove_from_fstab
    disks=$(pvs --noheadings -o pv_name --select "vg_name=$group")
    vgremove --yes "$group"
    # shellcheck disable=SC2086
    pvremove $disks
}

# Another volume group may have the name by now.
forget() { vgs "$group" >/dev/null 2>&1 || remove_from_fstab; }

unexport() {
    rm -f "$exports"
    if systemctl --quiet is-active nfs-server; then exportfs -ra; fi
    for mount; do
        if mountpoint --quiet "$mount" || ! test -d "$mount"; then continue; fi
        chattr -i "$mount/." 2>/dev/null || true
        if test "$(stat -L -c %a "$mount")" = 0; then chmod 755 "$mount"; fi
    done
}

# The server keeps files open for a client that has cached them. The client's line in fstab stays.
suspend_client() { if grep -qF "$1 $2 " /proc/mounts; then umount "$2"; fi; }

resume_client() {
    awk -v source="$1" '$1 == source { found = 1 } END { exit !found }' /etc/fstab || return 0
    grep -qF "$1 $2 " /proc/mounts || mount "$2"
}

unmount_client() {
    awk -v source="$1" '$1 == source { found = 1 } END { exit !found }' /etc/fstab /proc/mounts || return 0
    edit_fstab -v source="$1" '$1 != source'
    if grep -qF "$1 $2 " /proc/mounts; then umount --lazy "$2"; fi
    systemctl stop "$(systemd-escape --path --suffix=automount "$2")" 2>/dev/null || true
    systemctl daemon-reload
}
