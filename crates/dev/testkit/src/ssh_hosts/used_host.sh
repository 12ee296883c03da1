#!/bin/sh
# Operates the power and the disks of one used host, in the namespaces of used_site.sh.
#
#   used_host.sh FOLDER NAME FUNCTION
set -eu
umask 022
folder=$1
name=$2
place=$folder/hosts/$name
disks=$folder/memory/$name
devices=$disks/attached
cgroup=$(cat "$folder/cgroup")/$name

# FILE SIZE FOLDER: makes a disk with the files of the folder.
make_disk() {
    rm -f "$1"
    mke2fs -q -t ext4 -b 4096 -m 0 -e remount-ro -E lazy_journal_init=1 -d "$3" "$1" "$2" >/dev/null
    rm -r "$3"
}

install_system() {
    etc=$disks/files/upper/etc
    mkdir -p "$etc/ssh" "$disks/files/work"
    echo "$name" >"$etc/hostname"
    printf '127.0.0.1 localhost\n127.0.1.1 %s\n' "$name" >"$etc/hosts"
    tr -d - </proc/sys/kernel/random/uuid >"$etc/machine-id"
    ssh-keygen -q -t ed25519 -N '' -C '' -f "$etc/ssh/ssh_host_ed25519_key"
    cp "$etc/ssh/ssh_host_ed25519_key.pub" "$place/host_key.pub"
    make_disk "$disks/system" 1G "$disks/files"
}

add_data_disk() {
    mkdir -p "$disks/files" "$devices"
    echo 'the only copy' >"$disks/files/measurements"
    rm -f "$devices/sdb" "$devices/fuse"
    make_disk "$disks/data" "${1:-64M}" "$disks/files"

    # The kernel frees a detached loop device when its last user ends, so none outlasts the test.
    device=$(losetup --find --show "$disks/data")
    setsid --fork sleep infinity <"$device" >/dev/null 2>&1
    losetup --detach "$device"
    cp -a "$device" "$devices/sdb"
    if [ -e /dev/fuse ]; then cp -a /dev/fuse "$devices"; fi
}

# Prints the id of the host's first process, and fails if the host is off.
first_process() {
    [ -s "$place/parent" ] && pgrep --parent "$(cat "$place/parent")"
}

# FOLDER: makes its file system lose what is not on the disk yet, and fail from then on.
stop_file_system() (
    exec 3<"$1"
    # A path that leads elsewhere must never stop a disk of the machine that runs the test.
    device=$(stat --dereference --format=%Hd:%Ld /proc/self/fd/3)
    grep -qE "/$name/(system|data)\$" "/sys/dev/block/$device/loop/backing_file" || exit
    # The numbers are EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH.
    perl -e 'my $flags = pack("L", 2); ioctl(STDIN, 0x8004587d, $flags) or die $!' <&3
)

# PROCESS: the same for the data disk, wherever that process has it mounted.
stop_data_disk() {
    awk '$1 == "/dev/sdb" { print $2; exit }' "/proc/$1/mounts" | while read -r point; do
        stop_file_system "/proc/$1/root$point"
    done
}

detach_disk() {
    mv "$devices/sdb" "$disks/sdb"
    if first=$(first_process); then
        stop_data_disk "$first"
        rm "/proc/$first/root/dev/sdb"
    fi
}

attach_disk() {
    mv "$disks/sdb" "$devices/sdb"
    if first=$(first_process); then cp -a "$devices/sdb" "/proc/$first/root/dev"; fi
}

power_on() {
    : >"$place/on"
    setsid --fork unshare --mount sh "$0" "$folder" "$name" run_until_off </dev/null >>"$place/log" 2>&1
}

cut_power() {
    first=$(first_process)
    # Neither peers nor the host's own programs get to see that connections and disks end.
    ip link set "$name" down
    echo 1 >"$cgroup/cgroup.freeze"
    if [ -e "$devices/sdb" ]; then stop_data_disk "$first"; fi
    stop_file_system "/proc/$(cat "$place/parent")/root$place/disk/$name"
    kill -KILL "$first"
}

# The `nsenter` of a console may outlast the host for a moment.
remove_cgroup() {
    for _ in $(seq 300); do
        if find "$cgroup" -type d -delete 2>/dev/null; then return; fi
        sleep 0.1
    done
    find "$cgroup" -type d -delete
}

run_until_off() {
    trap 'rm "$place/on"' EXIT
    mkdir -p "$place/disk/$name" "$place/root"
    mount -o loop,noinit_itable "$disks/system" "$place/disk/$name"

    # The kernel reports the reboot of a namespace as an end by SIGHUP.
    rebooted=129
    status=$rebooted
    while [ "$status" = $rebooted ]; do
        unshare --pid --time --boottime "-$(cut -d . -f 1 /proc/uptime)" --fork \
            unshare --mount --net --uts --ipc sh "$0" "$folder" "$name" boot &
        echo $! >"$place/parent"
        wait $! && status=0 || status=$?
        rm "$place/parent"
        # The link may have ended with the host's network already.
        ip link delete "$name" 2>/dev/null || true
        remove_cgroup
    done
    umount "$place/disk/$name"
}

boot() {
    site=/proc/1/ns/net
    ip -batch - <<LINKS
link add eth0 address $(printf 02:00:00:00:01:%02x "${name#a}") type veth peer name $name netns $site
link set lo up
link set eth0 up
addr add $(cat "$place/address")/24 dev eth0
LINKS
    nsenter --net=$site ip link set "$name" master street up

    disk=$place/disk/$name
    mount -t overlay -o "lowerdir=$folder/memory/layer:$(cat "$folder/layers"),upperdir=$disk/upper,workdir=$disk/work" \
        overlay "$place/root"
    cd "$place/root"
    mount -t proc proc proc
    mount -t tmpfs -o mode=755 tmpfs run
    cat /proc/sys/kernel/random/uuid >run/boot_id
    mount --bind run/boot_id proc/sys/kernel/random/boot_id
    mkdir run/repository
    mount --bind -o ro "$folder/repository" run/repository
    # shellcheck source=/dev/null
    . "$folder/start_systemd.sh"
}

# SCRIPT: runs it as root, as on the host's console.
console() {
    first=$(first_process)
    # Until then, that process has the files of the machine that runs the test.
    [ "$(cat "/proc/$first/comm")" = systemd ]
    mkdir -p "$cgroup/console"
    echo 0 >"$cgroup/console/cgroup.procs"
    # A shutdown stops all processes for a moment. As a parent, nsenter would stop too, for good, and so block the reboot.
    # shellcheck disable=SC2016
    exec nsenter --no-fork --target "$first" --all --root --wd \
        env -i HOME=/root PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin sh -c 'sh -c "$0"; exit' "$1"
}

shift 2
"$@"
