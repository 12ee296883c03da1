# Prints why an account could no longer log in or use sudo after a change, and changes nothing.

# USER
home_of() {
    { awk -F: -v name="$1" '$1 == name { print; found = 1; exit } END { exit !found }' /etc/passwd || getent passwd "$1"; } 2>/dev/null |
        cut -d: -f6
}

# HOME KEY
has_key() { [ -f "$1/.ssh/authorized_keys" ] && grep -v '^[[:space:]]*#' "$1/.ssh/authorized_keys" 2>/dev/null | grep -qF -e "$2"; }

# USER KEY: the key leaves the cluster's block.
dropped_key() {
    home=$(home_of "$1")
    has_key "$home" "$2" || return 0
    sed '/^# muster-config: begin/,/^# muster-config: end/d; /^[[:space:]]*#/d' "$home/.ssh/authorized_keys" | grep -qF -e "$2" ||
        echo 'the key that it uses is removed'
}

# USER KEY HOME
moved_home() {
    if has_key "$(home_of "$1")" "$2" && ! has_key "$3" "$2"; then
        echo "its new home $3 lacks the key that it uses; add that to its ssh_authorized_keys"
    fi
}

is_mounted() {
    point=$(readlink -f "$1" || echo "$1") awk '
        { gsub(/\\040/, " ", $2) }
        $2 == ENVIRON["point"] && $3 != "autofs" { found = 1 }
        END { exit !found }' /proc/mounts
}

# USER KEY POINT
hidden_home() {
    home=$(home_of "$1")
    if is_mounted "$3" || ! has_key "$home" "$2"; then return; fi
    case $(readlink -f "$home/.ssh/authorized_keys") in
    "$(readlink -f "$3" || echo "$3")"/*) echo "the mount on $3 hides the key that it uses; add that to its ssh_authorized_keys" ;;
    esac
}

missing_shell() { [ -x "$1" ] || echo "its new shell $1 is not installed"; }

rule_with_password() {
    case $(awk -F: -v name="$1" '$1 == name { print $2; exit }' /etc/shadow 2>/dev/null) in
    '!'* | '*'*) echo 'its new sudo rule asks for a password, which it does not have' ;;
    esac
}

# WORDS: whether the agent has recorded that it gave this access.
is_granted() { grep -qsxF "$*" /var/lib/muster/apply/grants; }

# USER RULES GROUP...: the account loses this number of rules, and those of these groups that the cluster has given it.
dropped_sudo() {
    user=$1 lost=$2
    shift 2
    for group; do if is_granted "$user" group "$group"; then lost=$((lost + 1)); fi; done
    rules=$(PATH=$PATH:/usr/local/bin sudo -n -l -U "$user" 2>/dev/null | grep -c '^ *(')
    if [ "$lost" -gt 0 ] && [ "$rules" -le "$lost" ]; then echo 'it loses its only right to use sudo'; fi
}
