# shellcheck shell=sh
# Compares places of data with their records. PLACE stands for four arguments: the path, the recorded mount point and UUID,
# which may be empty, and whether the path has to be a folder. Mount points are escaped as in fstab.
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

# FILE PATH: sets `point`, `source`, `type` and `options` from the line of a table of mounts that holds the path.
find_mount() {
    point=/ source='' type='' options=''
    [ -r "$1" ] || return 0
    while read -r first second third fourth _ || [ -n "$first" ]; do
        second=${second%/}
        case $first in '#'*) continue ;; esac
        case $2/ in "$second"/*) ;; *) continue ;; esac
        if [ ${#second} -ge ${#point} ] && [ "$third" != autofs ]; then
            point=$second source=$first type=$third options=$fourth
        fi
    done <"$1"
}

# DEVICE: prints the UUID of its file system. The cache of blkid could describe a disk that has been replaced.
uuid_of() {
    if [ -b "$1" ]; then blkid -p -u filesystem -o value -s UUID "$1" 2>/dev/null | grep -x '[0-9A-Fa-f-]*'; fi
}

# SOURCE: prints the device that a source of fstab names.
device_of() {
    case $1 in
    LABEL=* | UUID=* | PARTLABEL=* | PARTUUID=*) findfs "$1" 2>/dev/null || echo /dev/missing ;;
    /dev/*) echo "$1" ;;
    esac
}

# POINT UUID: sets `state` for a file system that should be mounted there, and is not.
explain_missing() {
    find_mount /etc/fstab "$1"
    [ "$point" = "$1" ] || source=''
    mount=$1 state=unmounted
    device=$(device_of "$source")
    [ -n "$device" ] || return 0
    if [ ! -e "$device" ]; then
        state=detached
    elif [ -n "$2" ] && [ "$(uuid_of "$device")" != "$2" ]; then
        state=different
    fi
}

unescape() { printf %s "$1" | sed 's/\\040/ /g; s/\\134/\\/g'; }

# POINT: sets `bound` to the folder that fstab binds there, and fails if there is none.
find_bound_folder() {
    find_mount /etc/fstab "$1"
    bound=${source%/}
    case $point:,$options, in "$1":*,bind,* | "$1":*,rbind,*) ;; *) return 1 ;; esac
}

# POINT UUID: sets `state` if fstab binds a folder there whose own file system is not mounted.
explain_missing_source() {
    disk=$(
        find_bound_folder "$1" || exit 0
        find_mount /etc/fstab "$bound"
        listed=$point
        # The dot triggers an automounter.
        [ -d "$bound/." ] || :
        find_mount /proc/self/mounts "$bound"
        [ ${#point} -ge ${#listed} ] || printf %s "$listed"
    )
    if [ -n "$disk" ]; then explain_missing "$disk" "$2"; fi
}

# PLACE: sets `state`, and describes what is or should be there in `mount`, `source`, `uuid` and `is_folder`.
examine() {
    examine_mount "$@"
    # systemd creates the missing source of a bind mount, which then shows an empty folder of another disk.
    if [ "$state" != present ] || [ -z "$2" ]; then explain_missing_source "$expected" "$3"; fi
}

examine_mount() {
    state=present uuid='' is_folder=false
    # The dot triggers an automounter.
    if [ -d "$1/." ]; then is_folder=true; fi
    real=$(readlink -m "$1" 2>/dev/null || readlink -f "$1" 2>/dev/null) || real=$1
    case $real in *[\\\ ]*) real=$(printf %s "$real" | sed 's/\\/\\134/g; s/ /\\040/g') ;; esac

    find_mount /etc/fstab "$real"
    listed=$point
    expected=${2:-$listed}
    find_mount /proc/self/mounts "$real"
    mount=$point
    if [ ${#mount} -lt ${#expected} ]; then
        case $real/ in "$expected"/*) explain_missing "$expected" "$3"; return ;; esac
    fi

    uuid=$(uuid_of "$source")
    if [ -n "$2" ] && [ "$mount" != "$2" ]; then
        state=different
    elif [ -n "$3" ] && [ "$uuid" != "$3" ]; then
        case $uuid:$source in :/dev/*) state=unreadable ;; *) state=different ;; esac
    elif $4 && ! $is_folder; then
        state=deleted
    fi
    case $type in
    tmpfs | ramfs) is_folder=false ;;
    # The unit that mounts it could otherwise wait for its own result.
    nfs* | cifs | ceph | fuse | fuse.*) if [ -z "$2" ] && [ "$listed" != "$mount" ]; then mount=''; fi ;;
    esac
}

# PLACE: prints one line for the agent.
report() {
    examine "$@"
    printf '%s %s %s %s %s\n' "$state" "$is_folder" "$uuid" "$source" "$mount"
}

# PLACE: mounts its recorded file system if fstab has it.
mount_recorded() {
    [ -n "$2" ] || return 0
    examine "$@"
    if [ "$state" = unmounted ] && [ -n "$source" ]; then
        folder=$(unescape "$mount")
        # During a boot, systemd may be checking the file system.
        systemctl start "$folder" >/dev/null 2>&1 || mount "$folder" >/dev/null 2>&1
        examine "$@"
    fi
    if [ "$state" != present ]; then bind_again "$2" "$3"; fi
}

# POINT UUID: renews a bind mount that was made while the disk of its source was missing.
bind_again() {
    [ -n "$2" ] && find_bound_folder "$1" || return 0
    find_mount /proc/self/mounts "$bound"
    [ "$(uuid_of "$source")" = "$2" ] || return 0
    shown=''
    while read -r _ _ _ root target _; do
        if [ "$target" = "$1" ]; then shown=$root; fi
    done </proc/self/mountinfo
    # Such a mount shows a folder below the disk's mount point. Anything else there has been mounted by somebody.
    case $bound in *"$shown") ;; *) return 0 ;; esac
    [ -z "$shown" ] || [ "$shown" != "${bound#"$point"}" ] || return 0
    folder=$(unescape "$1")
    umount "$folder" 2>/dev/null
    mount "$folder" >/dev/null 2>&1
}

# PLACE: whether its disk is attached to a host that has been reinstalled, and may not have mounted it yet.
has_survived() {
    examine "$@"
    case $state in
    present) return 0 ;;
    deleted) return 1 ;;
    different) [ "$mount" != "$2" ] || return 1 ;;
    esac
    for device in /dev/* /dev/mapper/*; do
        if [ -b "$device" ] && [ "$(uuid_of "$device")" = "$3" ]; then return 0; fi
    done
    return 1
}

# PLACE: ends the script unless the data is present.
require() {
    examine "$@"
    [ "$state" != present ] || return 0
    echo "the data in $1 is $state" >&2
    exit 1
}
