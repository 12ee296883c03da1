# Compares steps other than files with a machine, and changes nothing. Each difference is a line: a path, a tab, and a text.
# Expects in `existing` whether the machine is an existing host.
existing=${existing:?}

# PATH TEXT [REFUSAL]
say() {
    if [ -z "${only_refused-}" ]; then
        printf '%s\t%s\n' "$1" "$2${3-}"
    elif [ -n "${3-}" ]; then
        printf '%s\n' "$2$3"
    fi
}

# DATABASE NAME
local_entry() { awk -F: -v name="$2" '$1 == name { print; found = 1; exit } END { exit !found }' "/etc/$1" 2>/dev/null; }
entry() { local_entry "$1" "$2" || getent "$1" "$2" 2>/dev/null; }

# DATABASE NAME NUMBER
field() { entry "$1" "$2" | cut -d: -f"$3"; }

# DATABASE NAME: prints a warning if a directory has the entry.
refusal() {
    if ! local_entry "$1" "$2" >/dev/null && entry "$1" "$2" >/dev/null; then echo " (refused: $2 comes from a directory)"; fi
}

new_group() { entry group "$1" >/dev/null || say /etc/group "new group $1"; }
new_user() { entry passwd "$1" >/dev/null || say /etc/passwd "new user $1"; }

# USER GROUP
member() {
    case ,$(field group "$2" 4), in *,"$1",*) return ;; esac
    if [ -n "$(refusal group "$2")" ] && id -G "$1" 2>/dev/null | grep -qw "$(field group "$2" 3)"; then return; fi
    say /etc/group "$1 joins the group $2" "$(refusal group "$2")"
}

# USER DATABASE NUMBER WHAT VALUE
setting() {
    entry passwd "$1" >/dev/null || return 0
    old=$(field "$2" "$1" "$3") note=$(refusal passwd "$1")
    case $4 in
    'primary group') old=$(awk -F: -v id="$old" '$3 == id { print $1; exit }' /etc/group | grep . || field group "$old" 1) ;;
    id) note=' (refused: files belong to the old id)' ;;
    comment) [ -z "$note" ] || return 0 ;;
    esac
    [ "$old" = "$5" ] || say "/etc/$2" "the $4 of $1 changes from '$old' to '$5'" "$note"
}

# USER SETS LOCK. SETS is `always`, `first` or `never`.
password() {
    entry passwd "$1" >/dev/null || return 0
    hash=$(local_entry shadow "$1" | cut -d: -f2) note=$(refusal passwd "$1")
    case $2:${hash##*!} in always:* | first: | 'first:*') say /etc/shadow "the password of $1 is replaced" "$note" ;; esac
    case $3:$existing:$hash in
    unlock:*:'!$'*) say /etc/shadow "the password of $1 is unlocked" ;;
    *:'!'* | *:'*'*) ;;
    lock:* | default:false:*) say /etc/shadow "the password of $1 is locked" "$note" ;;
    esac
}

# WORDS: whether the agent has recorded that it gave this access.
is_granted() { grep -qsxF "$*" /var/lib/muster/apply/grants; }

# USER GROUP
revoked_member() { if is_granted "$1" group "$2"; then say /etc/group "$1 leaves the group $2"; fi; }

revoked_password() {
    case $(local_entry shadow "$1") in '' | "$1:!"* | "$1:*"*) ;; *) say /etc/shadow "$1 loses the password that the cluster gave" ;; esac
}

# FILE WHAT OLD NEW: compares lines. Only the ends of keys are shown.
lines() {
    { printf '%s\n' "$3" | sed 's/^/-/'; printf '%s\n' "$4" | sed 's/^/+/'; } | awk '
        { line[NR] = $0; seen[$0] }
        END { for (n = 1; n <= NR; n++) {
            text = substr(line[n], 2); added = line[n] ~ /^[+]/
            if (text != "" && !(((added ? "-" : "+") text) in seen)) print (added ? "gets" : "loses"), text
        } }' | sed 's/AAAA[^ ]*\([^ ]\{8\}\)/...\1/' | while read -r verb text; do say "$1" "$verb $2 $text"; done
}

# FILE UID: prints the cluster's block. A link of a user could lead to a file that only root may read.
block() {
    if [ -L "$1" ] && [ "$(stat -L -c %u "$1" 2>/dev/null)" != "$2" ]; then return; fi
    if [ -f "$1" ]; then sed -n '/^# muster-config: begin/,/^# muster-config: end/p' "$1" | grep -v '^# muster-config'; fi
}

# USER KEYS
keys() {
    home=$(field passwd "$1" 6)
    if [ -n "$home" ] && [ -n "$2" ] && [ ! -d "$home" ]; then say "$home" "new home of $1"; fi
    [ -n "$home" ] || home="~$1"
    lines "$home/.ssh/authorized_keys" 'the key' "$(block "$home/.ssh/authorized_keys" "$(field passwd "$1" 3)")" "$2"
}

# FILE RULES
sudo_rules() { lines "$1" 'the rule' "$(cat "$1" 2>/dev/null)" "$2"; }

hosts_entry() { lines /etc/hosts 'the line' "$(block /etc/hosts 0)" "$1"; }

# TARGET: sets `old` to its lines in fstab, and `mounted` to the device that is there.
read_mount() {
    same='function same(a) { gsub(/\\040/, " ", a); sub(/\/+$/, "", a); return a == ENVIRON["target"] }'
    old=$(target=$1 awk "$same"' $1 !~ /^#/ && same($3 == "swap" ? $1 : $2) { $1 = $1; print }' /etc/fstab 2>/dev/null)
    mounted=$(target=$(readlink -f "$1" || echo "$1") awk "$same"' same($2) && $3 != "autofs" { device = $1 } END { print device }' /proc/mounts)
}

device_path() {
    case $1 in
    LABEL=* | UUID=* | PARTLABEL=* | PARTUUID=*) echo "/dev/disk/by-$(echo "${1%%=*}" | tr '[:upper:]' '[:lower:]')/${1#*=}" | tr -d '"' ;;
    *) printf '%s\n' "$1" ;;
    esac
}

is_same_file() { inode=$(stat -L -c %d:%i "$1" 2>/dev/null) && [ "$inode" = "$(stat -L -c %d:%i "$2" 2>/dev/null)" ]; }

# TARGET DEVICE, after `read_mount`: prints another device for which others use the target, by the rules of the agent.
other_device() {
    device=${old%% *}
    if [ -z "$device" ] && is_same_file "$2" "$1"; then return; fi
    device=$(printf '%s\n' "${device:-$mounted}" | sed 's/\\040/ /g')
    if [ "${device%/}" = "${2%/}" ] || is_same_file "$(device_path "$device")" "$(device_path "$2")"; then return; fi
    printf '%s\n' "$device"
}

# TARGET DEVICE, after `read_mount`: prints what a new mount would hide. The agent checks more.
hidden_by_mount() {
    [ -z "$mounted" ] && [ -d "$1" ] && ! is_same_file "$2" "$1" || return 0
    case $2 in "$1"/* | overlay) return 0 ;; esac
    folder=$(readlink -f "$1")
    {
        below=$folder/ awk 'index($2, ENVIRON["below"]) == 1 { print "the mount at", $2; exit }' /proc/mounts | grep . ||
            find "$folder" ! -type d -printf 'files such as %p\n' -quit | grep . ||
            find /proc/[0-9]*/cwd \( -lname "$folder" -o -lname "$folder/*" \) -print -quit |
            sed 's|/proc/\([0-9]*\)/.*|a folder that the process \1 uses|'
    } 2>/dev/null
}

# TARGET DEVICE: prints why the agent would refuse a new mount, without a path and a tab.
refused_mount() {
    read_mount "$1"
    device=$(other_device "$1" "$2")
    if [ -n "$device" ]; then
        printf '%s\n' "$1 is in use for $device, which the cluster has not mounted"
    elif hidden=$(hidden_by_mount "$1" "$2") && [ -n "$hidden" ]; then
        printf '%s\n' "a mount at $1 would hide $hidden; stop the programs that use the folder, and rename it"
    fi
}

# TARGET DEVICE LINE KNOWN PLAIN. KNOWN: whether the cluster has used this target, or the agent checks it.
# PLAIN: whether neither has options for it.
mount_entry() {
    read_mount "$1"
    if [ "$existing:$5:${old%% *}" = "true:true:$2" ]; then set -- "$1" "$2" "$old" "$4" "$5"; fi
    # Options may contain the password of a file server.
    lines /etc/fstab 'the line' "$old" "$3" | sed 's/\(pass[a-z0-9]*\)=[^, ]*/\1=.../g; s/secret=[^, ]*/secret=.../g'
    device=$(other_device "$1" "$2")
    if [ -n "$device" ] && [ "$existing:$4" = true:false ]; then
        say "$1" "in use for $device: the mount is refused"
    elif [ -n "$mounted" ]; then
        [ "$old" = "$3" ] || [ "$existing:$5:$old" = true:true: ] || say "$1" 'is mounted again'
    elif hidden=$(hidden_by_mount "$1" "$2") && [ -n "$hidden" ]; then
        say "$1" "the mount would hide $hidden"
    fi
}

absent() { if [ -e "$1" ] || [ -L "$1" ]; then say "$1" 'is deleted'; fi; }

time_zone() {
    old=$(readlink /etc/localtime)
    [ "${old##*zoneinfo/}" = "$1" ] || say /etc/localtime "the time zone changes from '${old##*zoneinfo/}' to '$1'"
}

host_name() { [ "$(uname -n)" = "$1" ] || say /etc/hostname "the host name changes from $(uname -n) to $1"; }

of_packages() { if [ "${package_manager?}" = apt-get ]; then say /var/lib/dpkg/status "$1"; else say /var/lib/rpm "$1"; fi; }

# NAME PATTERN
package() {
    old=$(package_version "${1%%/*}")
    # shellcheck disable=SC2254
    case $old in
    '') of_packages "new package $1" ;;
    $2) ;;
    *) of_packages "the package $1 changes from version $old to $2" ;;
    esac
}

# PATH IF_MISSING MODE OWNER: the last two may be empty.
path_attributes() {
    [ -e "$1" ] || { say "$1" "$2"; return; }
    old=$(stat -Lc %04a "$1")
    [ "${3:-$old}" = "$old" ] || say "$1" "mode $old becomes $3"
    case " $(stat -Lc '%U %u %U:%G %u:%g :%G :%g' "$1")  " in *" $4 "*) ;; *) say "$1" "gets the owner $4" ;; esac
}

# PATH TARGET
symbolic_link() {
    [ "$(readlink "$1")" = "$2" ] || say "$1" "becomes a link to $2"
}
